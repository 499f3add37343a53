package agentsocket

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

// maxBodyBytes equals rpc.MaxResponseBytes.
const maxBodyBytes = 64 << 20

var errMalformed = errors.New("the agent's response is not valid HTTP")

func encodeRequest(procedure string, message []byte) []byte {
	head := "POST " + procedure + " HTTP/1.1\r\n" +
		"Host: agent\r\n" +
		"Content-Type: application/proto\r\n" +
		"Connect-Protocol-Version: 1\r\n" +
		"Content-Length: " + strconv.Itoa(len(message)) + "\r\n"
	if inherited := Traceparent(procedure); inherited != "" {
		head += "Traceparent: " + inherited + "\r\n"
	}
	return slices.Concat([]byte(head+"\r\n"), message)
}

// reply is an HTTP response.
type reply struct {
	status          string
	leader, cluster string
	body            []byte
	// closes is set if the agent takes no further request on the connection.
	closes bool
}

func readReply(from *bufio.Reader) (reply, error) {
	line, err := readLine(from)
	if err != nil {
		return reply{}, err
	}
	status, isHTTP := strings.CutPrefix(line, "HTTP/1.1 ")
	if !isHTTP {
		return reply{}, errMalformed
	}
	r := reply{status: status}
	length, chunked := "", false
	for {
		line, err := readLine(from)
		if err != nil {
			return reply{}, err
		}
		if line == "" {
			break
		}
		switch name, value, _ := strings.Cut(line, ": "); name { // as Go's server writes them
		case "Content-Length":
			length = value
		case "Transfer-Encoding":
			chunked = value == "chunked"
		case "Connection":
			r.closes = value == "close"
		case "Muster-Leader":
			r.leader = value
		case ClusterHeader:
			r.cluster = value
		}
	}
	if chunked {
		r.body, err = readChunks(from)
	} else {
		r.body, err = appendBytes(nil, from, length, 10)
	}
	return r, err
}

func readChunks(from *bufio.Reader) ([]byte, error) {
	var body []byte
	for {
		size, err := readLine(from)
		if err != nil {
			return nil, err
		}
		body, err = appendBytes(body, from, size, 16)
		if err != nil {
			return nil, err
		}
		end, err := readLine(from)
		switch {
		case err != nil:
			return nil, err
		case end != "":
			return nil, errMalformed
		case size == "0":
			return body, nil
		}
	}
}

// appendBytes reads as many bytes as a number in the given base says.
func appendBytes(body []byte, from io.Reader, number string, base int) ([]byte, error) {
	size, err := strconv.ParseUint(number, base, 31)
	if err != nil {
		return nil, errMalformed
	}
	begin, end := len(body), len(body)+int(size)
	if end > maxBodyBytes {
		return nil, fmt.Errorf("the response has more than %d bytes", maxBodyBytes)
	}
	if end > cap(body) {
		body = slices.Grow(body, max(int(size), 3*begin)) // every copy touches new pages, which costs more than the copy
	}
	body = body[:end]
	_, err = io.ReadFull(from, body[begin:])
	return body, err
}

func readLine(from *bufio.Reader) (string, error) {
	line, err := from.ReadSlice('\n')
	return strings.TrimRight(string(line), "\r\n"), err
}

func (r reply) toResponse() (Response, error) {
	if !strings.HasPrefix(r.status, "200") {
		return Response{}, r.toError()
	}
	return Response{Message: r.body, Leader: r.leader, Cluster: r.cluster}, nil
}

func (r reply) toError() error {
	var wire WireError
	if json.Unmarshal(r.body, &wire) == nil && wire.Code != 0 {
		return wire.ToError()
	}
	code := connect.CodeUnavailable
	if strings.HasPrefix(r.status, "404") {
		code = connect.CodeUnimplemented
	}
	return connect.NewError(code, "HTTP status "+r.status)
}

// Traceparent returns the traceparent header that a call of procedure inherits from the TRACEPARENT variable. It is empty if the
// variable is unset or malformed, and for calls that start no work.
func Traceparent(procedure string) string {
	startsWork := procedure == apiv1connect.JobServiceSubmitJobsProcedure || procedure == apiv1connect.JobServiceCreateStepProcedure
	if !startsWork {
		return ""
	}
	return tracecontext.Parse(os.Getenv(tracecontext.Variable)).String()
}

// WireError is an error in the JSON form of the Connect protocol.
type WireError struct {
	Code    connect.Code `json:"code"`
	Message string       `json:"message"`
	Details []WireDetail `json:"details,omitempty"`
}

// WireDetail is a protobuf message in a WireError.
type WireDetail struct {
	// Type is the message's full name.
	Type string `json:"type"`
	// Value is the encoded message in base64.
	Value string `json:"value"`
}

// NewWireError returns the form in which an error travels.
func NewWireError(err error) WireError {
	refusal, ok := errors.AsType[*connect.Error](err)
	if !ok {
		return WireError{Code: connect.CodeUnknown, Message: err.Error()}
	}
	wire := WireError{Code: refusal.Code(), Message: refusal.Message()}
	for _, detail := range refusal.Details() {
		wire.Details = append(wire.Details, WireDetail{detail.Type, connect.EncodeBinaryHeader(detail.Value)})
	}
	return wire
}

// ToError returns the error that was sent.
func (w WireError) ToError() error {
	refusal := connect.NewError(w.Code, w.Message)
	for _, detail := range w.Details {
		if value, err := connect.DecodeBinaryHeader(detail.Value); err == nil {
			refusal = refusal.WithDetail(&connect.ErrorDetail{Type: detail.Type, Value: value})
		}
	}
	return refusal
}

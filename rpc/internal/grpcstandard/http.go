package grpcstandard

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
)

// Bounds of the streams that need no credentials.
const (
	maxStreamsPerProcedure = 1024
	// maxStreamRequestBytes bounds all requests of one stream together. Each is a name.
	maxStreamRequestBytes = 64 << 10
	// reflectionLifetime ends the stream of a client that has stopped asking. Clients open another when they need one.
	reflectionLifetime = time.Minute
)

// BoundStreams limits the health watches and reflection streams, and ends the latter when serving ends.
func BoundStreams(serving context.Context, next http.Handler) http.Handler {
	slots := map[string]chan struct{}{}
	for _, procedure := range []string{rpc.HealthWatchProcedure, rpc.ReflectionProcedure, rpc.ReflectionAlphaProcedure} {
		slots[procedure] = make(chan struct{}, maxStreamsPerProcedure)
	}
	errorWriter := connecthttp.NewErrorWriter()
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		taken := slots[request.URL.Path]
		if taken == nil {
			next.ServeHTTP(w, request)
			return
		}
		select {
		case taken <- struct{}{}:
			defer func() { <-taken }()
		default:
			busy := rpc.Refuse(connect.CodeResourceExhausted, rpc.ReasonBusy, request.URL.Path, "too many such streams are open; try again in a moment")
			_ = errorWriter.Write(w, request, busy) // a caller that has gone cannot be told
			return
		}
		body := request.Body
		request.Body = http.MaxBytesReader(w, body, maxStreamRequestBytes)
		if request.URL.Path != rpc.HealthWatchProcedure {
			reading, cancel := context.WithTimeout(serving, reflectionLifetime)
			defer cancel()
			defer context.AfterFunc(reading, func() { body.Close() })()
		}
		next.ServeHTTP(w, request)
	})
}

// ExplainContentTypes answers the usual mistakes of curl's users with a message. The RPC library sends an empty 415.
func ExplainContentTypes(server *connect.Server, next http.Handler) http.Handler {
	streamTypes := map[string]connect.StreamType{}
	for spec := range server.Specs() {
		streamTypes[spec.Procedure] = spec.StreamType
	}
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		streamType, isProcedure := streamTypes[request.URL.Path]
		message := ""
		if isProcedure && request.Method == http.MethodPost {
			message = explainContentType(request, streamType)
		}
		if message == "" {
			next.ServeHTTP(w, request)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusUnsupportedMediaType)
		refusal := struct {
			Code    string `json:"code"`
			Message string `json:"message"`
		}{connect.CodeInvalidArgument.String(), message}
		_ = json.NewEncoder(w).Encode(refusal) // a caller that has gone cannot be told
	})
}

func explainContentType(request *http.Request, streamType connect.StreamType) string {
	mediaType, _, _ := strings.Cut(request.Header.Get("Content-Type"), ";")
	isForm := mediaType == "application/x-www-form-urlencoded"
	switch {
	case isForm && streamType == connect.StreamTypeUnary:
		return "the request is sent as a form; add the header Content-Type: application/json"
	case streamType == connect.StreamTypeUnary, !isForm && mediaType != "application/json":
		return ""
	}
	message := request.URL.Path + " is a stream, which plain JSON cannot carry; use gRPC (for example grpcurl), or application/connect+json with framed messages"
	if request.URL.Path == apiv1connect.JobServiceWatchJobsProcedure {
		message += ". To wait for a job with plain JSON, call " + apiv1connect.WaitServiceWaitJobProcedure
	}
	return message
}

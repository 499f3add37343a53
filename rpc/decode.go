package rpc

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/reflect/protoreflect"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/internal/bounded"
)

// requestLimits are checked before decoding, because an empty message takes 2 bytes to send and hundreds to decode; rows of docs/limits.md.
var requestLimits = bounded.Limits{
	Messages:  200_000,
	Values:    1 << 20,
	Depth:     32,
	Entries:   128 << 10,
	EntriesOf: map[protoreflect.FullName]int{"muster.api.v1.SubmitJobsRequest.jobs": MaxJobsPerSubmit},
	// Only controllers pass the guard with these, and one request carries the reports of many nodes.
	Exempt:        "muster.peer.v1",
	InflatedBytes: MaxRequestBytes,
}

// BoundedDecoding is the option for connecthttp.Mount that refuses requests with too many entries before decoding them. A Guard
// turns the refusal into ReasonTooMany.
func BoundedDecoding() connecthttp.Option {
	options := []connecthttp.Option{connecthttp.WithCodecs(bounded.Codecs(requestLimits)...), connecthttp.WithCompressors(bounded.Gzip())}
	return connecthttp.WithConditionalOptions(func(connect.Spec) []connecthttp.Option { return options })
}

// BoundedBinaryCodec is the protobuf codec of BoundedDecoding, for requests that come by another transport.
func BoundedBinaryCodec() connect.Codec {
	return bounded.Codecs(requestLimits)[0]
}

// WarningHeader is the response header that names the unknown fields of a JSON request that was carried out without them.
const WarningHeader = "Muster-Warning"

// CollectUnknownFields lets the codecs of BoundedDecoding tell ReportUnknownFields what they drop from JSON requests.
func CollectUnknownFields(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		mayBeJSON := request.Method == http.MethodGet || strings.Contains(strings.ToLower(request.Header.Get("Content-Type")), "json")
		if mayBeJSON {
			request = request.WithContext(bounded.WithUnknown(request.Context()))
		}
		next.ServeHTTP(w, request)
	})
}

// ReportUnknownFields is a server interceptor that follows a Guard's. It refuses JSON requests with unknown fields from callers with
// a service or OIDC token. Other callers get a warning, because such requests of theirs have always been accepted.
func ReportUnknownFields(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		unknown := bounded.UnknownOf(ctx)
		info, ok := connect.CallInfoForServerContext(ctx)
		if unknown == nil || !ok {
			return next(ctx, spec, stream)
		}
		return next(ctx, spec, &unknownFieldStream{ServerStream: stream, unknown: unknown, info: info, refuses: IsExternal(PrincipalOf(ctx))})
	}
}

type unknownFieldStream struct {
	connect.ServerStream
	unknown *bounded.Unknown
	info    *connect.CallInfo
	refuses bool
	// warning is set by the first message that has unknown fields.
	warning string
}

func (s *unknownFieldStream) Receive(message any) error {
	if err := s.ServerStream.Receive(message); err != nil || s.unknown.Count == 0 || s.warning != "" {
		return err
	}
	list := "unknown " + strings.Join(s.unknown.Names, ", ")
	if more := s.unknown.Count - len(s.unknown.Names); more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	if s.refuses {
		return Refuse(connect.CodeInvalidArgument, "UNKNOWN_FIELD", s.unknown.Names[0],
			list+"; nothing was done: check the names against the API's protos")
	}
	s.warning = "ignored " + list
	s.info.ResponseHeader().Set(WarningHeader, s.warning)
	return nil
}

func (s *unknownFieldStream) Send(message any) error {
	if response, ok := message.(*apiv1.SubmitJobsResponse); ok && s.warning != "" {
		for _, result := range response.Results {
			result.Warnings = append(result.Warnings, s.warning)
		}
	}
	return s.ServerStream.Send(message)
}

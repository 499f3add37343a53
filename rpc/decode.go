package rpc

import (
	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/reflect/protoreflect"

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
	Exempt: "muster.peer.v1",
}

// BoundedDecoding is the option for connecthttp.Mount that refuses requests with too many entries before decoding them. A Guard
// turns the refusal into ReasonTooMany.
func BoundedDecoding() connecthttp.Option {
	return connecthttp.WithCodecs(bounded.Codecs(requestLimits)...)
}

// BoundedBinaryCodec is the protobuf codec of BoundedDecoding, for requests that come by another transport.
func BoundedBinaryCodec() connect.Codec {
	return bounded.Codecs(requestLimits)[0]
}

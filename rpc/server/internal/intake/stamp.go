package intake

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/tracecontext"
	"github.com/muster-hpc/muster/rpc"
)

// Accept checks a user's request whose texts others will see, and makes the command for it.
func Accept(ctx context.Context, requestID string, request proto.Message) (*logv1.Command, error) {
	encoded, err := Encode(request)
	if err != nil {
		return nil, err
	}
	if err := CheckKnownIn(request, encoded); err != nil {
		return nil, err
	}
	if err := CheckPrintableIn(request, encoded); err != nil {
		return nil, err
	}
	return StampEncoded(ctx, requestID, encoded)
}

// Stamp makes the command for a user's request: who, which id, which content, which trace.
func Stamp(ctx context.Context, requestID string, request proto.Message) (*logv1.Command, error) {
	encoded, err := Encode(request)
	if err != nil {
		return nil, err
	}
	return StampEncoded(ctx, requestID, encoded)
}

// StampEncoded is Stamp for a request whose encoding is at hand.
func StampEncoded(ctx context.Context, requestID string, encoded []byte) (*logv1.Command, error) {
	if err := CheckRequestID(requestID); err != nil {
		return nil, err
	}
	hash := sha256.Sum256(encoded)
	command := &logv1.Command{RequestId: requestID, Principal: rpc.PrincipalOf(ctx), PayloadSha256: hash[:]}
	command.Traceparent = CallersTrace(ctx).String()
	return command, nil
}

// CheckRequestID refuses what is no UUID of version 7.
func CheckRequestID(id string) error {
	ok := len(id) == 36 && id[8] == '-' && id[13] == '-' && id[18] == '-' && id[23] == '-' && id[14] == '7'
	for i := 0; ok && i < len(id); i++ {
		switch c := id[i]; {
		case i == 8 || i == 13 || i == 18 || i == 23:
		case c >= '0' && c <= '9', c >= 'a' && c <= 'f':
		default:
			ok = false
		}
	}
	if !ok {
		return rpc.Refuse(connect.CodeInvalidArgument, "REQUEST_ID_INVALID", "request_id", fmt.Sprintf(
			"request_id %q is not a lower-case version 7 UUID: generate one for each request and reuse it for retries", id))
	}
	return nil
}

// RequestKey returns the binary form of an id that CheckRequestID has accepted.
func RequestKey(id string) state.RequestID {
	var key state.RequestID
	// Only digits are left, an even number of them for 16 bytes, so this cannot fail.
	_, _ = hex.Decode(key[:], []byte(strings.ReplaceAll(id, "-", "")))
	return key
}

// CallersTrace returns the call's traceparent header; the zero value if it is missing or malformed.
func CallersTrace(ctx context.Context) tracecontext.Context {
	info, ok := connect.CallInfoForServerContext(ctx)
	if !ok {
		return tracecontext.Context{}
	}
	return tracecontext.Parse(info.RequestHeader().Get(tracecontext.Header))
}

// WithoutRequestID returns the copy of a request that goes into its command, which has the id already.
func WithoutRequestID[M interface {
	proto.Message
	GetRequestId() string
}](request M) M {
	inner := proto.CloneOf(request)
	message := inner.ProtoReflect()
	message.Clear(message.Descriptor().Fields().ByName("request_id"))
	return inner
}

// SortIndexes writes the elements that a request names as Apply reads them. What is no list stays as it is, and is refused there.
func SortIndexes(list string) string {
	if set, err := indexes.Parse(list); err == nil {
		return set.String()
	}
	return list
}

// SortElements does that with all that a request names, in new messages.
func SortElements(all []*apiv1.ArrayElements) []*apiv1.ArrayElements {
	var ordered []*apiv1.ArrayElements
	for _, e := range all {
		ordered = append(ordered, &apiv1.ArrayElements{JobId: e.GetJobId(), Indexes: SortIndexes(e.GetIndexes())})
	}
	return ordered
}

// BareCheckpoint returns an entry as it may be proposed: without what only Apply sets.
func BareCheckpoint(c *apiv1.Checkpoint) *apiv1.Checkpoint {
	bare := proto.CloneOf(c)
	bare.Origin, bare.OtherJobId, bare.Shared, bare.Excluded = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNSPECIFIED, 0, false, false
	bare.Skipped, bare.Abandoned, bare.SkipMessage = false, false, ""
	bare.FiniteLossFollowed = false
	return bare
}

package intake

import (
	"fmt"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of requests.
const (
	// MaxIDsPerCommand bounds the job ids of one command.
	MaxIDsPerCommand = 20_000
	// MaxNames bounds names, job ids and values in one request, and so the memory of a call.
	MaxNames = 100_000
	// MaxUserLookups bounds the users of a request that are looked up. Each lookup may query a directory.
	MaxUserLookups = 100
)

// Malformed makes a refusal for a request that cannot be understood.
func Malformed(subject, format string, args ...any) error {
	return rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonMalformed, subject, fmt.Sprintf(format, args...))
}

// CheckCount refuses more items than a bound.
func CheckCount(subject string, n, limit int) error {
	if n <= limit {
		return nil
	}
	return rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonTooMany, subject,
		fmt.Sprintf("the request has %d %s; the limit is %d: split it", n, subject, limit))
}

// Encode returns the encoding by which repetitions of a request are recognised.
func Encode(message proto.Message) ([]byte, error) {
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(message)
	if err != nil {
		return nil, Malformed("", "the request cannot be encoded: %v", err)
	}
	return encoded, nil
}

// CheckKnown refuses messages with fields that this program does not know. What is proposed is stored and applied by every
// controller, and a controller that meets an unknown field in an entry has to stop: so it must not get that far.
func CheckKnown(message proto.Message) error {
	encoded, err := Encode(message)
	if err != nil {
		return err
	}
	return CheckKnownIn(message, encoded)
}

// CheckKnownIn is CheckKnown for a message whose encoding is at hand.
func CheckKnownIn(message proto.Message, encoded []byte) error {
	if name := schemaOf(message).unknown(encoded); name != "" {
		return rpc.Refuse(connect.CodeInvalidArgument, "UNKNOWN_FIELD", name, fmt.Sprintf(
			"the request has a field or an enum value in %s that this controller does not know: the client is newer than the cluster; upgrade the controllers first", name))
	}
	return nil
}

// CheckPrintable refuses text with control characters: job names, reasons and paths are shown to others, whose terminals must
// not obey them, and a line break would forge lines of output that programs read. Arguments and command lines may contain
// anything; who shows them quotes them.
func CheckPrintable(message proto.Message) error {
	encoded, err := Encode(message)
	if err != nil {
		return err
	}
	return CheckPrintableIn(message, encoded)
}

// CheckPrintableIn is CheckPrintable for a message whose encoding is at hand.
func CheckPrintableIn(message proto.Message, encoded []byte) error {
	if name := schemaOf(message).unprintable(encoded); name != "" {
		return Malformed(name, "the %s contains a control character, such as a line break or an escape: remove it", name)
	}
	return nil
}

// mayControl are the fields that programs take as they are.
var mayControl = map[protoreflect.Name]bool{"args": true, "command_line": true, "environment_changes": true, "ca_pem": true}

// DetailOf returns the detail in an error, or one made of it.
func DetailOf(err error, subject string) *apiv1.ErrorDetail {
	if detail := errdetail.Of(err); detail != nil {
		return detail
	}
	return &apiv1.ErrorDetail{Reason: rpc.ReasonInternal, Subject: subject, Sentence: errdetail.Sentence(err)}
}

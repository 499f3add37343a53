package agentsocket

import (
	"errors"

	"connectrpc.com/connect/v2"
)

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

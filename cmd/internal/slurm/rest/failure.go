package rest

import (
	"cmp"
	"context"
	"errors"
	"net/http"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// failure is an HTTP status with the document's errors.
type failure struct {
	status int
	errors []slurmError
}

type slurmError struct {
	// Description is Muster's message.
	Description string `json:"description"`
	// Number and Error are Slurm's number and text for the kind of error.
	Number int    `json:"error_number"`
	Error  string `json:"error"`
	Source string `json:"source"`
}

// Slurm's error numbers that no reason code stands for.
const (
	errnoUnspecified    = -1
	errnoAuthentication = 1007
	errnoConnection     = 1800
	errnoAccessDenied   = 2002
	errnoTimeout        = 5004
	errnoInvalidQuery   = 9000
	errnoParsing        = 9001
)

// errorNumbers has Slurm's number for the reason codes that have one.
var errorNumbers = map[string]int{
	"PARTITION_UNKNOWN":     2000,
	"NODES_TOO_FEW":         2006,
	"NODE_NOT_IN_PARTITION": 2014,
	"RESOURCES_IMPOSSIBLE":  2014,
	"JOB_UNKNOWN":           2017,
	"NODE_UNKNOWN":          2018,
	"CONSTRAINT_INVALID":    2029,
	"FEATURE_UNKNOWN":       2029,
	"DEPENDENCY_INVALID":    2038,
	"ACCOUNT_INVALID":       2045,
	"LICENSE_INVALID":       2048,
	"LIMIT_EXCEEDED":        2050,
	"TIME_LIMIT_INVALID":    2051,
	"RESERVATION_FOREIGN":   2052,
	"RESERVATION_UNKNOWN":   2053,
	"QOS_INVALID":           2066,
}

func newFailure(status int, entry slurmError) *failure {
	return &failure{status: status, errors: []slurmError{entry}}
}

func invalidQuery(source, description string) *failure {
	return newFailure(http.StatusBadRequest,
		slurmError{Description: description, Number: errnoInvalidQuery, Error: "Query empty or not RFC7320 compliant", Source: source})
}

func parsingError(source, description string) slurmError {
	return slurmError{Description: description, Number: errnoParsing, Error: "Failure during parsing", Source: source}
}

// failureOf translates the error of a call to the cluster.
func failureOf(err error, source string) *failure {
	code := connect.CodeOf(err)
	if errors.Is(err, context.DeadlineExceeded) {
		code = connect.CodeDeadlineExceeded
	}
	return translateError(code, errdetail.Reason(err), source, errdetail.Sentence(err))
}

// refusalOf translates a reason code.
func refusalOf(reason, source, description string) *failure {
	return translateError(rpc.CodeOf(reason), reason, source, description)
}

func translateError(code connect.Code, reason, source, description string) *failure {
	status, number, text := http.StatusUnprocessableEntity, errnoUnspecified, submit.Wording(reason)
	switch {
	case code == connect.CodeUnauthenticated:
		status, number, text = http.StatusUnauthorized, errnoAuthentication, "Protocol authentication error"
	case code == connect.CodePermissionDenied:
		status, number = http.StatusForbidden, errnoAccessDenied
	case reason == "BUSY":
		status = http.StatusServiceUnavailable
	case code == connect.CodeDeadlineExceeded, reason == "OUTCOME_UNKNOWN":
		status, number = http.StatusGatewayTimeout, errnoTimeout
	case code == connect.CodeUnavailable:
		status, number = http.StatusBadGateway, errnoConnection
	case code == connect.CodeInternal, code == connect.CodeUnknown:
		status = http.StatusInternalServerError
	case reason == "JOB_UNKNOWN", reason == "NODE_UNKNOWN" && source == "node":
		status = http.StatusNotFound
	}
	return newFailure(status, slurmError{
		Description: description, Number: cmp.Or(errorNumbers[reason], number), Error: cmp.Or(text, "Unspecified error"), Source: source,
	})
}

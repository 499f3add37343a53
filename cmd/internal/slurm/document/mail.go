package document

import (
	"fmt"

	"github.com/muster-hpc/muster/proto/jobmail"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// mailTypes returns a job's mail types as the flags of data_parser/v0.0.42.
func mailTypes(types []apiv1.MailType) []string {
	flags := List()
	for _, t := range types {
		flags = append(flags, mailFlag(t))
	}
	return flags
}

func mailFlag(t apiv1.MailType) string {
	switch percent := jobmail.Percent(t); {
	case percent > 0:
		return fmt.Sprintf("TIME=%d%%", percent)
	case t == apiv1.MailType_MAIL_TYPE_TIME_LIMIT:
		return "TIME=100%"
	case t == apiv1.MailType_MAIL_TYPE_INVALID_DEPEND:
		return "INVALID_DEPENDENCY"
	default:
		return notation.EnumName(t)
	}
}

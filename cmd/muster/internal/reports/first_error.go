package reports

import (
	"cmp"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// firstError is the error in an attempt's output that best explains its end.
type firstError struct {
	// Text is empty if the caller may not see it.
	Text           string   `json:"text,omitempty"`
	Location       string   `json:"location,omitempty"`
	Kind           string   `json:"kind"`
	Rule           string   `json:"rule,omitempty"`
	Nodes          []string `json:"nodes,omitempty"`
	WorkerExitCode uint32   `json:"workerExitCode,omitempty"`

	origin string
}

func describeFirstError(e *apiv1.ProgramError) *firstError {
	if e == nil {
		return nil
	}
	return &firstError{
		Text: e.Text, Location: e.Location, Kind: notation.EnumWord(e.Kind),
		Rule: e.Name, Nodes: e.Nodes, WorkerExitCode: e.WorkerExitCode, origin: jobreport.ErrorOrigin(e),
	}
}

func (e *firstError) addFields(p *cli.Fields) {
	if e != nil {
		p.Add("  First error", "%s", cmp.Or(notation.Printable(e.Text), notShown))
		p.Add("  Written", "%s", notation.Printable(e.origin))
	}
}

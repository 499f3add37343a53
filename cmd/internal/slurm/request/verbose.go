package request

import (
	"cmp"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

// ListOptions prints the options in force, wherever they were given, for --verbose.
func ListOptions(s *session.Session, options *option.Set) {
	const rule = "-------------------- --------------------"
	s.Line("defined options")
	s.Line(rule)
	for _, name := range options.Names() {
		text := cmp.Or(options.Text(name), "set")
		if name == "verbose" {
			text = options.Level(name)
		} else if seconds, err := value.TimeLimit(text); err == nil && seconds != value.Unlimited && (name == "time" || name == "time-min") {
			text = value.Padded(int64(seconds))
		}
		s.Line("%-20s: %s", name, text)
	}
	s.Line(rule)
	s.Line("end of defined options")
}

package submit

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// askedNames are the options about what nodes are besides their size. Only jobs have them: a step runs on nodes that its job has.
var askedNames = []string{"constraint", "contiguous", "segment", "switches", "licenses", "mixed-profiles"}

// readAsked reads what is asked of nodes besides their size, and licences.
func readAsked(o *option.Set, _ Caller, r *apiv1.ResourceRequest) error {
	r.Constraint, r.Contiguous, r.MixedProfiles = o.Text("constraint"), o.Has("contiguous"), o.Has("mixed-profiles")
	if strings.EqualFold(r.Constraint, "(null)") {
		r.Constraint = ""
	}
	var err error
	if r.Segment, err = number(o, "segment", 1); err != nil {
		return err
	}
	if v, ok := o.Get("switches"); ok {
		count, wait, timed := strings.Cut(v.Text, "@")
		if r.Switches, err = value.Count(count, 1); err != nil {
			return invalid("switches")
		}
		if timed {
			if r.SwitchesWaitS, err = value.Wait(wait); err != nil {
				return invalid("switches")
			}
		}
	}
	r.Licenses, err = licenses(o.Text("licenses"))
	return err
}

// licenses reads "matlab:2,ansys".
func licenses(list string) ([]*apiv1.LicenseRequest, error) {
	if list == "" {
		return nil, nil
	}
	if strings.Contains(list, "|") {
		return nil, refused("--licenses=%s: one of several licenses cannot be asked for; name the one that is needed", list)
	}
	units := map[string]*apiv1.LicenseRequest{}
	var all []*apiv1.LicenseRequest
	for _, word := range strings.FieldsFunc(list, func(c rune) bool { return c == ',' || c == ';' }) {
		name, count, counted := strings.Cut(word, ":")
		n := uint32(1)
		if counted {
			var err error
			if n, err = value.Count(count, 1); err != nil {
				return nil, invalid("licenses")
			}
		}
		if name == "" {
			return nil, invalid("licenses")
		}
		if units[name] == nil {
			units[name] = &apiv1.LicenseRequest{Name: name}
			all = append(all, units[name])
		}
		units[name].Count += n
	}
	return all, nil
}

// OfStep drops what the environment says of the job's nodes from the options of a step, and returns the first such option that its command line
// has; empty if it has none.
func OfStep(line, env *option.Set) string {
	for _, name := range askedNames {
		if line.Has(name) {
			return name
		}
		env.Drop(name)
	}
	return ""
}

// AboutNodes tells whether an option is one of those that only a job, or a component of one, has.
func AboutNodes(name string) bool { return slices.Contains(askedNames, name) }

package environ

import (
	"slices"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestWhichStepsGetTheVariablesOfRoles(t *testing.T) {
	inherited := []string{"MUSTER_ROLES=a", "MUSTER_ROLE=a", "MUSTER_PORT=1", "MUSTER_GROUP=9", "MUSTER_MEMBERS_FILE=/old"}
	one, two := []*apiv1.JobRole{{Name: "web", Service: true}}, []*apiv1.JobRole{{Name: "train"}, {Name: "web", Service: true}}
	replica := &apiv1.StepSpec{Role: new(uint32(1)), Group: &apiv1.StepGroup{Index: 3}}
	for _, c := range []struct {
		name  string
		roles []*apiv1.JobRole
		step  *apiv1.Step
		want  string
	}{
		{"another job", nil, &apiv1.Step{Id: BatchStep}, ""},
		{"the script", two, &apiv1.Step{Id: BatchStep}, "MEMBERS_FILE=/n.members ROLES=train,web"},
		{"a replica", two, &apiv1.Step{Spec: replica}, "GROUP=3 MEMBERS_FILE=/n.members PORT=7 ROLE=web ROLES=train,web"},
		{"a service's script", one, &apiv1.Step{Id: BatchStep}, "GROUP=0 MEMBERS_FILE=/n.members PORT=7 ROLE=web ROLES=web"},
		{"a step of that", one, &apiv1.Step{}, "MEMBERS_FILE=/n.members PORT=1 ROLE=web ROLES=web"},
	} {
		var got []string
		for _, variable := range Tasks(Request{
			Order: &nodev1.DesiredAttempt{Job: &apiv1.Job{Spec: &apiv1.JobSpec{Roles: c.roles}}},
			Step:  &nodev1.DesiredStep{Step: c.step, Ranks: []uint32{0}}, User: inherited, NoticeFile: "/n", ServicePort: 7,
		})[0] {
			name, _, _ := strings.Cut(variable, "=")
			if slices.ContainsFunc(inherited, func(old string) bool { return strings.HasPrefix(old, name+"=") }) {
				got = append(got, strings.TrimPrefix(variable, "MUSTER_"))
			}
		}
		if slices.Sort(got); strings.Join(got, " ") != c.want {
			t.Errorf("%s gets %q, want %q", c.name, got, c.want)
		}
	}
}

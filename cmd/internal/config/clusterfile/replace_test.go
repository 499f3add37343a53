package clusterfile

import (
	"strings"
	"testing"
)

func TestANewVersionRemovesOnlyWhatThePreviousVersionHad(t *testing.T) {
	const previous = `
partitions: [{name: main, nodes: ALL}, {name: dropped, nodes: ALL}]
licenses: [{name: dropped, count: 2}]
settings: {kill_grace: 7s}
accounts: [{name: physics}]
`
	c := newTestCluster(t)
	c.apply(previous, false)
	c.apply("partitions: [{name: added, nodes: ALL}]\nsettings: {private_jobs: true}\n", false)

	plan, err := parse(t, "partitions: [{name: main, nodes: ALL}]\n").PlanReplacing(parse(t, previous).RemovableEntries(), c.state())
	must(t, err)
	_, err = plan.Send(t.Context(), c, false)
	must(t, err)

	exported := c.export()
	for text, want := range map[string]bool{"dropped": false, "kill_grace": false, "added": true, "private_jobs": true, "physics": true} {
		if strings.Contains(exported, text) != want {
			t.Errorf("%s should be there: %v\n%s", text, want, exported)
		}
	}
}

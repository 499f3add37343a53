//go:build integration

package console

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// spikingTraining has a spike of one line, saves, and crashes. It then fails at every start until its data is back.
const spikingTraining = `#!/bin/bash
#SBATCH --job-name=pretrain --auto-resume --checkpoint-dir=saves --evaluate=evaluate.sh
if [ "$MUSTER_ATTEMPT" = 1 ]; then
	for step in $(seq 40); do
		echo "step: $step  loss: $([ $step = 23 ] && echo 6.25 || echo 2.6)"
		# The first report has gone when the test has seen it.
		until [ $step -lt 5 ] || [ -e seen ]; do sleep 0.1; done
	done
	mkdir -p saves/40 && echo weights > saves/40/state
	muster checkpoint commit --step 40 saves/40
fi
[ -e data ] && exec sleep 3600
echo "ConnectionRefusedError: <b>the data server is down" >&2
exit 1
`

func TestThePersonOnCallSeesTheErrorAndTheSpikeAndEndsThePause(t *testing.T) {
	// The first pause is a tenth of progress_after_s, so only the button ends it. keep_nodes_s shortens the waits before that.
	const settings = `{"cluster_name":"dev","partitions":[{"name":"main","nodes":"ALL","is_default":true}],
		"settings":{"progress_after_s":36000,"keep_nodes_s":10}}`
	config := filepath.Join(t.TempDir(), "cluster.json")
	if err := os.WriteFile(config, []byte(settings), 0o644); err != nil {
		t.Fatal(err)
	}
	c := startCluster(t, "--controllers", "1", "--nodes", "1", "--kill-grace", "2s", "--config", config)
	c.Script("evaluate.sh", "#!/bin/sh\nmuster output set accuracy=0.71\n")
	job := c.Must(c.Dir, "sbatch", "--parsable", c.Script("train.sh", spikingTraining))
	b := openBrowser(t)
	b.logIn(loginLink(c))
	b.open("/jobs/" + job)
	b.waitText("#progress", "Loss")
	c.Script("seen", "")

	b.waitText("#banner", "This job needs a person")
	b.waitText("#banner", "<b>the data server is down")
	b.waitText("#progress", "6.25")
	b.waitText("#evaluations", "accuracy = 0.71")
	b.waitText("#attempts", " times")
	b.waitText("#deeds", "Retry the job")
	b.waitText("#banner-release", "Retry now")
	b.screenshot("job-on-call")

	// Another user sees that the job needs a person, but neither its error nor its loss.
	b.logIn(loginLinkOfUser(t, c, "nobody"))
	b.open("/jobs/" + job)
	b.waitText("#banner", "This job needs a person")
	for _, private := range []string{"data server", "6.25", "accuracy", "Retry now"} {
		if strings.Contains(b.text("main"), private) {
			t.Errorf("another user sees %q", private)
		}
	}

	b.logIn(loginLink(c))
	b.open("/jobs/" + job)
	b.click("#banner-release")
	b.waitText(".confirmation", "tries again at once")
	c.Script("data", "")
	b.click("#confirm")
	b.waitText("#job-state", "Running")
}

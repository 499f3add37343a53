package containers

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/registry"
)

// printAndHold is a script that prints its image's mark and its node. Its first attempt then waits to be requeued.
const printAndHold = `echo "$(cat /mark) on $SLURMD_NODENAME"; [ -n "$SLURM_RESTART_COUNT" ] || sleep 600`

// requeueWithout holds a job in the queue, and excludes a node from its next attempt.
func (a *account) requeueWithout(job, node string) {
	a.t.Helper()
	a.must("scontrol requeuehold $1", job)
	a.waitFor("PENDING", "squeue -h -j $1 -o %T", job)
	a.must("scontrol update JobId=$1 ExcNodeList=$2", job, node)
}

func (a *account) wantCompleted(job, file, text string) {
	a.t.Helper()
	if state, output := a.waitForEnd(job), a.must("cat $1", file); state != "COMPLETED" || !strings.Contains(output, text) {
		a.t.Errorf("job %s is %s, want COMPLETED with %q:\n%s", job, state, text, output)
	}
}

func registryOutage(t *testing.T, s *site, user *account) {
	var isDown atomic.Bool
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.registry.Host})
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isDown.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	defer front.Close()
	host := front.Listener.Addr().String()
	user.must("echo machine $1 login $2 password $3 >>.config/enroot/.credentials", host, registry.User, registry.Password)
	_, digest := s.pushMarked(t, "team/outage:v1", "survivor")

	restarted := user.must(`sbatch --parsable --requeue -x n2 -o restarted.out --container-image=$1 --wrap "$2"`, host+"#team/outage:v1", printAndHold)
	user.waitFor("survivor on n1", "cat restarted.out")
	user.requeueWithout(restarted, "n1")
	stepping := user.must(`IMAGE=$1 sbatch --parsable -N2 -o stepping.out --wrap 'set -e
		srun -N1 -n1 -w n1 --container-image=$IMAGE cat /mark
		until [ -e down ]; do sleep 0.1; done
		srun -N1 -n1 -w n2 --container-image=$IMAGE echo second step'`, host+"#team/outage@"+digest)
	user.waitFor("survivor\n", "cat stepping.out; echo end")

	isDown.Store(true)
	user.must("touch down; scontrol release $1", restarted)
	user.waitFor("answers 503", "cat stepping.out")
	user.waitFor("answers 503", "muster show job $1", restarted)
	isDown.Store(false)
	user.wantCompleted(restarted, "restarted.out", "survivor on n2")
	user.wantCompleted(stepping, "stepping.out", "second step")
}

func restartWithFullCache(t *testing.T, s *site, user *account) {
	const submit = `sbatch --parsable --requeue -x $1 -o $2 --container-image=$3 --wrap "$4"`
	holder := user.must(submit, "n2", "filler.out", s.squashLarge(t, "filler"), printAndHold)
	defer user.must("scancel $1", holder)
	job := user.must(submit, "n1", "moved.out", s.squashLarge(t, "moved"), printAndHold)
	user.waitFor("filler on n1", "cat filler.out")
	user.waitFor("moved on n2", "cat moved.out")

	user.requeueWithout(job, "n2")
	user.must("scontrol release $1", job)
	user.waitFor("StorageUnavailable", "squeue -h -j $1 -o %r", job)
	user.waitFor("image cache is full", "muster why $1", job)
	user.must(": >moved.out; scontrol update JobId=$1 ExcNodeList=", job)
	user.wantCompleted(job, "moved.out", "moved on n2")
}

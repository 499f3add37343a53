//go:build integration

package guests

import (
	"strings"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/e2e/harness/recoverycases"
)

func checkRecoveryCases(l lab) {
	_, err := l.login.try("cat >cases.sh", strings.NewReader(recoverycases.Script))
	fatal.On(l.t, err)
	l.login.run("setsid bash cases.sh >cases.out 2>&1 </dev/null &")
	l.login.await("grep . cases/silent_evaluation.result") // Each wait has a limit of its own.
	l.login.await("[ $(cat cases/*.result | grep -c '^[a-z_]*: ') -ge 6 ]")
	l.login.await("grep ^out_of_memory: cases.out")
	l.login.want("cat cases.out", recoverycases.Want)
	l.awaitIdle()
}

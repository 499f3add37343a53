package identity

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

func TestAChangeEndsTheCertificatePollsOfALargeClusterOneByOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes = 1000
		s, changed, ended := New(core.New(core.Config{}), nil, nil), make(chan struct{}), make(chan time.Time, nodes)
		for range nodes {
			go func() {
				_ = s.awaitCertificateChange(t.Context(), time.Minute, changed, nodes)
				ended <- time.Now()
			}()
		}
		began := time.Now()
		close(changed)
		time.Sleep(nodes * wakeSpacing / 10)
		if early := len(ended); early > nodes/4 {
			t.Errorf("%d polls ended in the first tenth of the time", early)
		}
		for range nodes {
			if took := (<-ended).Sub(began); took > nodes*wakeSpacing {
				t.Errorf("a poll ended %v after the change", took)
			}
		}
	})
}

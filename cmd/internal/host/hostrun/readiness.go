package hostrun

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of watching the controller.
const (
	// checkInterval is the pause between two checks.
	checkInterval = time.Second
	// checkTimeout covers an election, and the controller's wait for members that are down.
	checkTimeout = 5 * time.Second
	// hangTimeout is how long a controller may answer nothing before it counts as hung. It is far above any pause under load.
	hangTimeout = 2 * time.Minute
)

var errNoQuorum = errors.New("waiting for a majority of the controllers")

// watchController keeps the probes up to date until ctx ends.
func (c *controllerHost) watchController(ctx context.Context) {
	watch := &controllerWatch{address: c.controller.LocalAddress(), tlsDir: c.controller.TLSDir()}
	defer watch.disconnect()
	lastAnswer, wasReady := time.Now(), false
	for {
		obstacle := watch.checkVote(ctx)
		if ctx.Err() != nil {
			return
		}
		c.probes.setReadiness(obstacle)
		switch {
		case obstacle == nil && !wasReady:
			c.log.Info("the controller is ready: it votes and has caught up")
		case obstacle != nil && wasReady:
			c.log.Warn("the controller is not ready", "obstacle", obstacle)
		}
		wasReady = obstacle == nil

		if wasReady || watch.answers(ctx) {
			lastAnswer = time.Now()
		}
		c.probes.setHealth(checkSilence(time.Since(lastAnswer)))
		if !wake.Sleep(ctx, checkInterval) {
			return
		}
	}
}

func checkSilence(silence time.Duration) error {
	if silence < hangTimeout {
		return nil
	}
	return fmt.Errorf("the controller has not answered for %v", silence.Round(time.Second))
}

// controllerWatch asks this host's controller, and never another one.
type controllerWatch struct {
	address, tlsDir string
	// api is nil after a failure, so that the next call reads renewed certificates.
	api *client.Client
}

func (w *controllerWatch) connect() (err error) {
	if w.api == nil {
		w.api, err = enroll.DialAsController(w.address, w.tlsDir)
	}
	return err
}

func (w *controllerWatch) disconnect() {
	if w.api != nil {
		w.api.Close()
		w.api = nil
	}
}

// checkVote makes a linearizable read, which the controller answers only when it has applied all that is committed.
func (w *controllerWatch) checkVote(ctx context.Context) error {
	if err := w.connect(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	cluster, err := apiv1connect.NewClusterServiceClient(w.api.Peer(w.address)).GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		w.disconnect()
		return fmt.Errorf("the controller cannot confirm that it has the newest state: %s", errdetail.Sentence(err))
	}
	return checkAnswererVotes(cluster)
}

func checkAnswererVotes(cluster *apiv1.GetClusterResponse) error {
	for _, member := range cluster.Members {
		switch {
		case member.Id != cluster.AnsweredBy:
		case member.Quarantine != "":
			return fmt.Errorf("the controller is quarantined: %s", member.Quarantine)
		case !member.Voter:
			return errors.New("the controller is catching up and does not vote yet")
		default:
			return nil
		}
	}
	return errors.New("the controller is not a member of the cluster; delete its volume to make it join again")
}

// answers makes a call that needs no quorum. The refusal of a revoked certificate is an answer too.
func (w *controllerWatch) answers(ctx context.Context) bool {
	if err := w.connect(); err != nil {
		return true // a restart does not repair certificates
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	_, err := w.api.EnrollmentAt(w.address).GetAuthority(ctx, &apiv1.GetAuthorityRequest{})
	return err == nil || errdetail.Reason(err) == rpc.ReasonHostRemoved
}

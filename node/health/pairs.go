package health

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// maxPairMessageRunes keeps an attempt's record small when the check fails on every node of a wide job.
const maxPairMessageRunes = 200

// TestPair runs this node's half of the pair test that an order names. The result is no condition of the node, because
// the partner may be at fault. Unlike other checks, this one fails by hanging or by a signal, as collectives do.
func (c *Checks) TestPair(ctx context.Context, order *nodev1.DesiredAttempt) *apiv1.PairAnswer {
	c.mu.Lock()
	checks := c.checksAt(apiv1.CheckTime_CHECK_TIME_IN_PAIRS)
	c.mu.Unlock()
	if len(checks) == 0 {
		return &apiv1.PairAnswer{Result: apiv1.PairAnswer_RESULT_UNKNOWN, Message: "the cluster has no pair check any more"}
	}
	if order.GetPairTest().GetMasterPort() == 0 {
		return &apiv1.PairAnswer{Result: apiv1.PairAnswer_RESULT_UNKNOWN, Message: "the pair's first node found no free port"}
	}
	check, began := checks[0], timestamppb.New(clustertime.Now())
	timeout := cmp.Or(time.Duration(check.TimeoutS)*time.Second, defaultTimeout)
	result, message := c.judgePairRun(c.run.run(ctx, check.Name, check.Command, c.pairEnvironment(check, order), timeout))
	return &apiv1.PairAnswer{Result: result, Message: fmt.Sprintf("%.*s", maxPairMessageRunes, Line(message)), StartTime: began}
}

func (c *Checks) judgePairRun(r run) (result apiv1.PairAnswer_Result, message string) {
	if r.why != nil {
		message = strings.TrimPrefix(r.why.Error(), ErrUnknown.Error()+": ")
		// A check that is stuck in the driver since the last round still hangs.
		if hasRun := r.took > 0 || r.isBlocked; hasRun && !r.cut {
			return apiv1.PairAnswer_RESULT_FAILED, message
		}
		return apiv1.PairAnswer_RESULT_UNKNOWN, message
	}
	defaults := Defaults{Code: codeFailed, Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED, GPU: c.cfg.GPU}
	for _, found := range Parse(r.code, r.output, clustertime.Now(), defaults) {
		if isFailure(found) {
			return apiv1.PairAnswer_RESULT_FAILED, found.Reason
		}
	}
	return apiv1.PairAnswer_RESULT_PASSED, ""
}

// pairEnvironment describes a step with one task on each of the two nodes, as `muster doctor --pairs` runs it, so that
// one program serves both. Of two variables with the same name, the later one counts.
func (c *Checks) pairEnvironment(check *apiv1.HealthCheck, order *nodev1.DesiredAttempt) []string {
	test := order.GetPairTest()
	rank := number(test.GetRank())
	return append(append(c.environment(), c.jobEnvironment(order)...),
		"MUSTER_CHECK="+check.Name, "MUSTER_CHECK_TIME=in_pairs",
		"SLURM_JOB_NODELIST="+strings.Join(test.GetNodes(), ","), "SLURM_JOB_NUM_NODES=2", "SLURM_NNODES=2", "SLURM_NTASKS=2",
		"SLURM_NODEID="+rank, "SLURM_PROCID="+rank, "SLURM_LOCALID=0", "RANK="+rank, "LOCAL_RANK=0", "WORLD_SIZE=2",
		fmt.Sprint("SLURM_GPUS_ON_NODE=", notation.Mask(order.GetGpuMask()).Count()),
		"MASTER_ADDR="+test.GetMasterAddress(), "MASTER_PORT="+number(test.GetMasterPort()),
	)
}

package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
)

// settleRestoreOfPresentState restores the state as it is, with job ids up to 10, and settles the restore.
func (c *cluster) settleRestoreOfPresentState() {
	const incarnation = 50_000
	now, view := timestamppb.Now(), c.members[0].View()
	restore := &logv1.Restore{Incarnation: incarnation, Time: now, StateRevision: view.Revision(), StateTime: view.Now(), LastJobId: 10}
	c.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{
		Incarnation: incarnation, JobIdsAbove: 1000, Rollback: &logv1.Rollback{Time: now, NextJobId: 1001, Restore: restore}}}})
	c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_SettleRestore{SettleRestore: &logv1.SettleRestore{
		Incarnation: incarnation, Step: &logv1.SettleRestore_Finish{Finish: &logv1.FinishRestore{}}}}})
}

func TestALateNodeIsOrderedToEndOnlyWorkThatCanNeverBeAdopted(t *testing.T) {
	c := newCluster(t, 1)
	a := c.syncer("n1", c.members[0])
	c.settleRestoreOfPresentState()
	request := a.request(0)
	request.Seen, request.Holds, request.Position, request.Inventory = nil, nil, &logv1.Position{}, &logv1.Inventory{}
	const removed, lost = 8, 20
	for _, id := range []uint32{removed, lost} {
		attempt := &logv1.PastAttempt{JobId: id, Fence: &apiv1.Fence{Incarnation: 1, Attempt: 1, Placement: 1}}
		request.Inventory.Live = append(request.Inventory.Live, &logv1.LiveAttempt{Attempt: attempt, Job: &apiv1.Job{Id: id}, NodeList: "n[1-2]"})
	}
	if orders := a.send(request).Desired; len(orders) != 1 || orders[0].Job.Id != removed || orders[0].Want != nodev1.WorkState_WORK_STATE_ENDED {
		t.Fatalf("the orders are %v", orders)
	}
}

func TestAPoolMachineThatEnrolledAfterTheRestoredStateIsAccepted(t *testing.T) {
	s := newSiteWithPool(t)
	first := s.newMachine()
	_, err := s.tryJoin(first, "p1", s.requestP1(s.createToken(enroll.TokenOptions{Role: enroll.Node}), "first"))
	wantReason(t, "the join", err, "")
	requests := s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Release{Release: &logv1.ReleasePower{Cause: apiv1.PowerCause_POWER_CAUSE_IDLE}}})
	s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Finish{Finish: &logv1.FinishPower{Requests: requests}}})
	second := s.issue("p1", rpc.RoleNode)
	s.settleRestoreOfPresentState()
	wantReason(t, "the machine of the lost request", s.listNodes(s.asHost(second)), "")
	wantReason(t, "the released machine", s.listNodes(s.asHost(s.load(first.agentDir()))), "HOST_REMOVED")
}

func TestARestoredRotationWithoutItsKeyNamesTheRemedy(t *testing.T) {
	i := newIssuer(t, level.Max)
	start := &logv1.ChangeCertificates_Start{Start: &apiv1.CaRotation{OldCas: [][]byte{[]byte("old")}, NewCa: []byte("new")}}
	i.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_ChangeCertificates{ChangeCertificates: &logv1.ChangeCertificates{Change: start}}})
	advisesAbort := func() bool {
		return slices.ContainsFunc(i.service.CertificateWarnings(i.members[0].View(), time.Now()), func(warning string) bool {
			return strings.Contains(warning, "rotate-ca --abort")
		})
	}
	before := advisesAbort()
	i.settleRestoreOfPresentState()
	if before || !advisesAbort() {
		t.Errorf("an abort is advised before the restore: %v; after it: %v", before, advisesAbort())
	}
}

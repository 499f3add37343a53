package fsm

import (
	"errors"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/fsm/audit"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/depend"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/requests"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// command passes one command through the gates and applies it. An error stops the replica.
func (m *Machine) command(index, term uint64, ordinal uint32, cmd *logv1.Command, needs uint32) (*logv1.Result, error) {
	incarnation := m.s.Incarnation()
	begins := cmd.GetBootstrap() != nil && cmd.GetBootstrap().Incarnation > incarnation
	m.store.Tx = txn.Tx{State: m.s, Command: cmd, Revision: &apiv1.Revision{Incarnation: incarnation, Index: index, Ordinal: ordinal}}

	op := callOf(cmd)
	if refusal := m.gate(op, cmd, term, needs); refusal != nil {
		if m.s.Bootstrapped() {
			m.advance(m.proposed(cmd))
		}
		return &logv1.Result{Refusal: refusal, Revision: m.store.Revision}, nil
	}
	if !begins {
		m.advance(cmd.ProposedAt)
	}
	requests.Expire(m.store.Tx)

	var id state.RequestID
	if cmd.RequestId != "" {
		var remembered *logv1.Result
		var refusal *apiv1.ErrorDetail
		switch id, remembered, refusal = requests.FindRepeated(&m.s.View, cmd); {
		case refusal != nil:
			return &logv1.Result{Refusal: refusal, Revision: m.store.Revision}, nil
		case remembered != nil:
			return remembered, nil
		}
	}
	if refusal := depend.CheckArchiveLookup(&m.s.View, cmd); refusal != nil {
		return &logv1.Result{Refusal: refusal, Revision: m.store.Revision}, nil
	}
	standIns := archive.PutStandIns(m.store.Tx, cmd.ArchiveLookup)
	configuration := m.s.Configuration()
	result, err := m.dispatch(op, cmd)
	if err != nil {
		return nil, err
	}
	if op.isAudited(cmd) {
		audit.RecordCommand(m.store.Tx, op.name, op.message, configuration, result)
	}
	m.settle(standIns)
	result.Revision = m.store.Revision
	if cmd.RequestId != "" && m.s.Bootstrapped() {
		if err := m.requests.Remember(m.store.Tx, id, result); err != nil {
			return nil, err
		}
	}
	return result, nil
}

// proposed returns the command's time if it is one, and the state's otherwise.
func (m *Machine) proposed(cmd *logv1.Command) *timestamppb.Timestamp {
	if cmd.ProposedAt.CheckValid() != nil {
		return m.store.Now()
	}
	return cmd.ProposedAt
}

// gate refuses what no operation needs to look at.
func (m *Machine) gate(op call, cmd *logv1.Command, term uint64, needs uint32) *apiv1.ErrorDetail {
	if cmd.ProposedAt.CheckValid() != nil {
		return txn.Refuse("COMMAND_MALFORMED", "command", "the command has no valid time of proposal")
	}
	if !m.s.Bootstrapped() && cmd.GetBootstrap() == nil {
		return txn.Refuse("NOT_BOOTSTRAPPED", "cluster", "the cluster has not been bootstrapped; bootstrap it first")
	}
	if cmd.Level < needs {
		return txn.Refuse("LEVEL_MISSTATED", "command", "the command says that it needs feature level %d; it needs %d", cmd.Level, needs)
	}
	if m.s.Bootstrapped() && cmd.Level > m.s.Level() {
		return txn.Refuse("LEVEL_TOO_LOW", "cluster",
			"this needs feature level %d and the cluster is at level %d; upgrade every controller and raise the level", cmd.Level, m.s.Level())
	}
	if cmd.DecidedInTerm != 0 && cmd.DecidedInTerm != term {
		return txn.Refuse("STALE_TERM", "command",
			"this was decided in term %d and committed in term %d; the present leader decides again", cmd.DecidedInTerm, term)
	}
	return authorise(&m.s.View, op, cmd)
}

// authorise refuses operations to principals that may never ask for them.
func authorise(v *View, op call, cmd *logv1.Command) *apiv1.ErrorDetail {
	p := cmd.GetPrincipal()
	if p.GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_UNSPECIFIED {
		return txn.Refuse("UNAUTHENTICATED", "principal", "the command has no authenticated caller")
	}
	if access.IsLogout(v, cmd) { // whatever its role and its host's trust
		return nil
	}
	if refusal := access.CheckCeiling(v, cmd); refusal != nil {
		return refusal
	}
	if refusal := op.checkHost(v, cmd); refusal != nil {
		return refusal
	}
	switch {
	case op.callers != nil && op.callers(v, cmd):
		return nil
	case cmd.GetSubmitJobs() != nil:
		return txn.Refuse("SUBMITTER_NOT_USER", "principal", "only a user can submit jobs; %s is a machine", p.Name)
	case p.Kind == records.NodeKind:
		return txn.Refuse("PERMISSION_DENIED", "node "+p.Name, "node %s may not do this (%s)", p.Name, op.name)
	}
	return txn.Refuse("PERMISSION_DENIED", "user "+p.Name, "user %s may not do this (%s); ask an operator", p.Name, op.name)
}

// dispatch applies a command that passed the gates. An error stops the replica.
func (m *Machine) dispatch(op call, cmd *logv1.Command) (*logv1.Result, error) {
	if op.apply == nil {
		return nil, errors.New("it holds an operation that this program does not apply")
	}
	if m.s.Level() >= level.Roles {
		if refusal := op.checkRole(&m.s.View, cmd); refusal != nil {
			return txn.Refused(refusal), nil
		}
	}
	return op.apply(m, op.message)
}

package fsm

import (
	"errors"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// dispatch applies a command that passed the gates. An error stops the replica.
func (m *Machine) dispatch(cmd *logv1.Command) (*logv1.Result, error) {
	if refusal := m.checkRole(cmd); refusal != nil {
		return refused(refusal), nil
	}
	switch op := cmd.Op.(type) {
	case *logv1.Command_SubmitJobs:
		return m.submitJobs(op.SubmitJobs), nil
	case *logv1.Command_CancelJobs:
		return m.cancelJobs(op.CancelJobs), nil
	case *logv1.Command_UpdateJobs:
		return m.updateJobs(op.UpdateJobs.GetRequest()), nil
	case *logv1.Command_Place:
		return m.place(op.Place), nil
	case *logv1.Command_StartAttempt:
		return m.startAttempt(op.StartAttempt), nil
	case *logv1.Command_EndAttempt:
		return m.endAttempt(op.EndAttempt), nil
	case *logv1.Command_CreateStep:
		return m.createStep(op.CreateStep), nil
	case *logv1.Command_StartStep:
		return m.startStep(op.StartStep), nil
	case *logv1.Command_EndStep:
		return m.endStep(op.EndStep), nil
	case *logv1.Command_ReportTasks:
		return m.reportTasks(op.ReportTasks), nil
	case *logv1.Command_JoinNode:
		return m.joinNode(op.JoinNode), nil
	case *logv1.Command_LoseNode:
		return m.loseNode(op.LoseNode), nil
	case *logv1.Command_FenceNode:
		return m.fenceNode(op.FenceNode), nil
	case *logv1.Command_UpdateNodes:
		return m.updateNodes(op.UpdateNodes.GetRequest()), nil
	case *logv1.Command_AdministerNodes:
		return m.administerNodes(op.AdministerNodes), nil
	case *logv1.Command_ChangePower:
		return m.changePower(op.ChangePower), nil
	case *logv1.Command_Configure:
		return m.configure(op.Configure), nil
	case *logv1.Command_PutBlob:
		return m.putBlob(op.PutBlob.GetPiece()), nil
	case *logv1.Command_AnnounceMember:
		return m.announceMember(op.AnnounceMember), nil
	case *logv1.Command_RaiseLevel:
		return m.raiseLevel(op.RaiseLevel)
	case *logv1.Command_Tick:
		return m.tick(op.Tick), nil
	case *logv1.Command_ExplainJobs:
		return m.explainJobs(op.ExplainJobs), nil
	case *logv1.Command_Prune:
		return m.prune(op.Prune), nil
	case *logv1.Command_OpenBatch:
		return m.openBatch(op.OpenBatch), nil
	case *logv1.Command_ReleaseBatch:
		return m.releaseBatch(op.ReleaseBatch), nil
	case *logv1.Command_RecallJobs:
		return m.recallJobs(op.RecallJobs), nil
	case *logv1.Command_Bootstrap:
		return m.bootstrap(op.Bootstrap), nil
	case *logv1.Command_SettleRestore:
		return m.settleRestore(op.SettleRestore), nil
	case *logv1.Command_ReportHealth:
		return m.reportHealth(op.ReportHealth), nil
	case *logv1.Command_SuspectNode:
		return m.suspectNode(op.SuspectNode), nil
	case *logv1.Command_AssignWitnesses:
		return m.assignWitnesses(op.AssignWitnesses), nil
	case *logv1.Command_CommitCheckpoint:
		return m.commitCheckpoint(op.CommitCheckpoint), nil
	case *logv1.Command_UpdateCheckpoint:
		return m.updateCheckpoint(op.UpdateCheckpoint.GetRequest()), nil
	case *logv1.Command_ReleaseNodes:
		return m.releaseNodes(op.ReleaseNodes), nil
	case *logv1.Command_NoticeAttempt:
		return m.noticeAttempt(op.NoticeAttempt), nil
	case *logv1.Command_ChangeReservation:
		return m.changeReservation(op.ChangeReservation), nil
	case *logv1.Command_ChangeBackups:
		return m.changeBackups(op.ChangeBackups), nil
	case *logv1.Command_ChangeWebhook:
		return m.changeWebhook(op.ChangeWebhook), nil
	case *logv1.Command_AcknowledgeWebhook:
		return m.acknowledgeWebhook(op.AcknowledgeWebhook), nil
	case *logv1.Command_ReportMail:
		return m.reportMail(op.ReportMail), nil
	case *logv1.Command_ChangeCertificates:
		return m.changeCertificates(cmd.Principal, op.ChangeCertificates), nil
	case *logv1.Command_PublishOutputs:
		return m.publishOutputs(op.PublishOutputs), nil
	case *logv1.Command_ChangeAccounts:
		return m.changeAccounts(op.ChangeAccounts.GetRequest()), nil
	case *logv1.Command_ChangeJoinToken:
		return m.changeJoinToken(op.ChangeJoinToken), nil
	case *logv1.Command_ChangeTokens:
		return m.changeTokens(op.ChangeTokens), nil
	case *logv1.Command_RegisterHost:
		return m.registerHost(op.RegisterHost), nil
	case *logv1.Command_ChangeHosts:
		return m.changeHosts(op.ChangeHosts.GetRequest()), nil
	case *logv1.Command_RecordAudit:
		return m.recordAudit(op.RecordAudit), nil
	default:
		return nil, errors.New("it holds an operation that this program does not apply")
	}
}

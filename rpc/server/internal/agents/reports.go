package agents

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// report has the agent's reports committed, in as many commands as their size demands, and returns a view that has them.
// What could not be committed is not acknowledged; the agent says it again.
func (h *hold) report(ctx context.Context, view *fsm.View) (*fsm.View, error) {
	ctx, cancel := context.WithTimeout(ctx, h.limit(view))
	defer cancel()
	if err := intake.CheckKnown(h.request); err != nil {
		return nil, err
	}
	for _, reports := range divide(atLevel(view.Level(), checkpointsAtLevel(view.Level(), h.request.Reports))) {
		result, err := h.service.core.Propose(ctx, &logv1.Command{
			Principal: rpc.PrincipalOf(ctx),
			Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{
				Node: h.request.Node, Epoch: h.request.Epoch, Instance: h.request.Instance, Reports: reports}},
		}, true)
		if err != nil {
			h.service.core.Log.Debug("reports were not committed", "node", rpc.PrincipalOf(ctx).Name, "error", err)
			break
		}
		if result.Refusal != nil {
			h.service.core.Log.Warn("reports were refused", "node", rpc.PrincipalOf(ctx).Name, "reason", result.Refusal.Reason,
				"sentence", result.Refusal.Sentence)
			break
		}
		h.acknowledged = reports[len(reports)-1].JournalId
		if after, err := h.service.core.ViewAt(ctx, result.Revision); err == nil {
			view = after
		}
	}
	return view, nil
}

// atLevel leaves out of reports what the cluster's level does not know yet: an agent does not know it, and would report in vain.
func atLevel(clusterLevel uint32, reports []*logv1.TaskReport) []*logv1.TaskReport {
	if clusterLevel >= level.InfrastructureFaults {
		return reports
	}
	kept := make([]*logv1.TaskReport, len(reports))
	for i, report := range reports {
		kept[i] = report
		if report.GetInfrastructureFault() != nil || report.GetImageResolved() != nil && clusterLevel < level.Containers { // The state was restored to an earlier level.
			kept[i] = &logv1.TaskReport{JournalId: report.JournalId, JobId: report.JobId, Fence: report.Fence}
		}
		if report.GetStepEnded().GetGraceSignalled() && clusterLevel < level.GracePeriods { // The state was restored to an earlier level.
			kept[i] = proto.CloneOf(report)
			kept[i].GetStepEnded().GraceSignalled = false
		}
		if report.GetStepEnded() != nil && clusterLevel < level.Launch {
			kept[i] = proto.CloneOf(kept[i])
			ended := kept[i].GetStepEnded()
			ended.ElapsedMs, ended.ExecTime, ended.Usage = 0, nil, nil
		}
	}
	return kept
}

// checkpointsAtLevel applies intake.CheckpointAtLevel to an agent's reports.
func checkpointsAtLevel(clusterLevel uint32, reports []*logv1.TaskReport) []*logv1.TaskReport {
	if clusterLevel >= level.CheckpointOrigins {
		return reports
	}
	reports = slices.Clone(reports)
	for i, report := range reports {
		if c := report.GetCheckpointSeen().GetCheckpoint(); c != nil {
			reports[i] = proto.CloneOf(report)
			reports[i].GetCheckpointSeen().Checkpoint = intake.CheckpointAtLevel(clusterLevel, c)
		}
	}
	return reports
}

// divide cuts reports into parts that fit into a log entry, and that take little time to apply.
func divide(reports []*logv1.TaskReport) [][]*logv1.TaskReport {
	var parts [][]*logv1.TaskReport
	begin, size, checkpoints := 0, 0, 0
	for i, report := range reports {
		n := proto.Size(report) + 8
		isCheckpoint := report.GetCheckpointSeen() != nil
		isTooLarge := i > begin && size+n > maxReportBytes
		isTooSlow := isCheckpoint && checkpoints == maxCheckpointReports
		if isTooLarge || isTooSlow {
			parts = append(parts, reports[begin:i])
			begin, size, checkpoints = i, 0, 0
		}
		size += n
		if isCheckpoint {
			checkpoints++
		}
	}
	return append(parts, reports[begin:])
}

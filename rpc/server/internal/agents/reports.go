package agents

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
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
	for _, reports := range divide(h.request.Reports) {
		result, err := h.service.reports.propose(ctx, &logv1.Command{
			Principal: rpc.PrincipalOf(ctx),
			Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{
				Node: h.request.Node, Epoch: h.request.Epoch, Instance: h.request.Instance, Reports: reports}},
		})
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

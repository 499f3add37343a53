package checkpoints

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// noticeVariable names the file in which a job finds that it is about to be ended.
const noticeVariable = "MUSTER_NOTICE_FILE"

// Pauses between looks of `notice --wait`. Notice comes minutes ahead.
const (
	noticeFileEvery = time.Second
	noticeAskEvery  = 5 * time.Second
)

const (
	maxBusy = 24 * time.Hour
	// maxSilence is the longest --hang-timeout.
	maxSilence = 7 * 24 * time.Hour
)

// HeartbeatCommand is `muster heartbeat`.
func HeartbeatCommand(a *cli.App) *cobra.Command {
	var step, totalSteps, loadedStep uint64
	var rank uint32
	var busyS, loss float64
	var silence time.Duration
	c := &cobra.Command{
		Use:   "heartbeat [--step N] [--loss X]",
		Short: "Report progress from inside a job (resets the hang timer)", Args: cli.NoArguments,
		Long: `Report progress from inside a job, for example after each training step. A job submitted with --hang-timeout is restarted
when its heartbeats stop. The call is cheap: it contacts only the local agent.

Under --auto-resume, --loss is judged like a loss in the output, --loaded-step is compared with the checkpoint to resume from,
and --total-steps shows whether the training has finished. --silence announces a long wait, which is then no hang.

With --busy on every node, Muster compares the nodes and shows stragglers in "muster show job".

If the job has a termination notice, the command prints it on stdout; otherwise it prints nothing.
If the agent is unreachable, the command warns and exits 0: agent downtime does not count as a hang.`,
		Example: "  muster heartbeat --step $step --loss $loss\n  muster heartbeat --silence 2h",
		RunE: func(c *cobra.Command, _ []string) error {
			in := recovery.Find(os.Getenv)
			if in.Attempt == 0 {
				return cli.Usagef("heartbeat must run inside a job: MUSTER_JOB_ID and MUSTER_ATTEMPT are not set")
			}
			if isValid := busyS >= 0 && busyS <= maxBusy.Seconds(); !isValid {
				return cli.Usagef("--busy is the compute time of one training step in seconds, at most a day")
			}
			if silence < 0 || silence > maxSilence {
				return cli.Usagef("--silence is the time until the next heartbeat, such as 90m, and at most 168h")
			}
			request := &nodev1.HeartbeatRequest{
				JobId: in.Job, Attempt: in.Attempt, Rank: in.Rank, Step: step, BusyUs: uint64(busyS * 1e6),
				TotalSteps: totalSteps, SilenceS: uint32(math.Ceil(silence.Seconds())),
			}
			if c.Flags().Changed("loss") {
				request.Loss = &loss
			}
			if c.Flags().Changed("loaded-step") {
				request.LoadedStep = &loadedStep
			}
			if c.Flags().Changed("rank") {
				request.Rank = &rank
			}
			answer, err := client.Heartbeat(c.Context(), client.Config{Socket: a.Socket}, request)
			if errdetail.Reason(err) == "NO_AGENT" { // A script under `set -e` must not end because the agent is away.
				fmt.Fprintf(a.ErrOut, "muster: warning: the heartbeat was not delivered: %s\n", errdetail.Sentence(err))
				return nil
			}
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintJSON(answer)
			}
			if answer.Notice != nil {
				fmt.Fprintln(a.Out, describe.Notice(in.Job, answer.Notice, time.Now()))
			}
			return nil
		},
	}
	c.Flags().Uint64Var(&step, "step", 0, "training `step` that was reached")
	c.Flags().Float64Var(&loss, "loss", 0, "the step's loss: a `number`, or nan")
	c.Flags().Uint64Var(&totalSteps, "total-steps", 0, "`step` at which the training is finished")
	c.Flags().Uint64Var(&loadedStep, "loaded-step", 0, "`step` of the checkpoint that the program has loaded, or 0 if it has loaded none")
	c.Flags().DurationVar(&silence, "silence", 0, "longest `time` until the next heartbeat, such as 90m")
	c.Flags().Float64Var(&busyS, "busy", 0, "`seconds` for which this rank computed in the step, without waiting for other ranks")
	c.Flags().Uint32Var(&rank, "rank", 0, "`rank` to report for (default: the rank of the calling task)")
	return c
}

// NoticeCommand is `muster notice`.
func NoticeCommand(a *cli.App) *cobra.Command {
	var wait bool
	c := &cobra.Command{
		Use: "notice [JOB]", Short: "Show whether a job is about to be stopped, why and when",
		Long: `Show a job's termination notice. A job gets one before it is preempted, restarted on request, or ended by a drain or a maintenance
reservation. With an --on-failure rule for time-limit, it also gets one before its time limit.
Inside a job, JOB defaults to the current job.

Exit codes: 0 there is a notice, 4 there is none; 1, 2 and 3 as for every command.`,
		Example: "  if muster notice; then save_now; muster checkpoint commit --final; fi\n  muster notice --wait && kill -USR1 $trainer &",
		RunE: func(c *cobra.Command, args []string) error {
			job, err := jobselect.FindJobOrCurrent(a, c, args)
			if err != nil {
				return err
			}
			file := ""
			if recovery.Find(os.Getenv).AttemptOf(job) != 0 {
				file = os.Getenv(noticeVariable)
			}
			notice, err := findNotice(c.Context(), a, job, file, wait)
			if err != nil {
				return err
			}
			return sayNotice(a, job, notice)
		},
	}
	c.Flags().BoolVar(&wait, "wait", false, "wait until the job has a notice or has ended")
	return c
}

// findNotice returns what a job was told of its end, nil if nothing. In the job the file says it, and no controller is asked.
func findNotice(ctx context.Context, a *cli.App, job uint32, file string, wait bool) (*apiv1.Notice, error) {
	pause, look := noticeFileEvery, func() (*apiv1.Notice, bool, error) {
		notice, err := readNotice(file)
		return notice, false, err
	}
	if file == "" {
		api, err := a.Connect(ctx)
		if err != nil {
			return nil, err
		}
		defer api.Close()
		pause, look = noticeAskEvery, func() (*apiv1.Notice, bool, error) {
			answer, err := api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: job})
			if err != nil {
				return nil, false, err
			}
			for _, at := range answer.Attempts {
				if notice := jobreport.NoticeOf(at, time.Now()); notice != nil {
					return notice, false, nil
				}
			}
			return nil, describe.HasEnded(answer.Job), nil
		}
	}
	for {
		notice, over, err := look()
		if notice != nil || over || err != nil || !wait {
			return notice, err
		}
		if !wake.Sleep(ctx, pause) {
			return nil, &cli.ExitError{Code: 130}
		}
	}
}

// maxNoticeBytes is far more than a notice takes. The path comes from a variable, which may name any file.
const maxNoticeBytes = 1 << 20

// readNotice reads the file that the agent writes (package node/notice); nil if there is none yet.
func readNotice(path string) (*apiv1.Notice, error) {
	text, err := smallfile.Read(path, maxNoticeBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the notice: %w", err)
	}
	var n struct {
		Cause, Sentence string
		Time, End       time.Time
	}
	if err := json.Unmarshal(text, &n); err != nil {
		return nil, fmt.Errorf("%s is not a valid notice file: %w", path, err)
	}
	return &apiv1.Notice{
		Cause:    apiv1.NoticeCause(apiv1.NoticeCause_value["NOTICE_CAUSE_"+strings.ToUpper(n.Cause)]),
		Sentence: n.Sentence, Time: timestamppb.New(n.Time), LeadS: uint32(max(0, n.End.Sub(n.Time)/time.Second)),
	}, nil
}

// sayNotice prints a notice and chooses the exit code.
func sayNotice(a *cli.App, job uint32, notice *apiv1.Notice) error {
	now := time.Now()
	switch {
	case a.JSON:
		out := map[string]any{"jobId": job, "notice": nil}
		if notice != nil {
			text, err := cli.JSONForm.Marshal(notice)
			if err != nil {
				return fmt.Errorf("encode the notice: %w", err)
			}
			out["notice"], out["secondsLeft"] = json.RawMessage(text), int(describe.NoticeTimeLeft(notice, now)/time.Second)
		}
		if err := a.PrintValue(out); err != nil {
			return err
		}
	case notice == nil:
		fmt.Fprintf(a.Out, "Job %d has no termination notice\n", job)
	default:
		fmt.Fprintln(a.Out, describe.Notice(job, notice, now))
	}
	if notice == nil {
		return &cli.ExitError{Code: cli.ExitNoNotice}
	}
	return nil
}

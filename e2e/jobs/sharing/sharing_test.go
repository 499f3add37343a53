package sharing

import (
	"context"
	"os/exec"
	"os/user"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

var patience = cluster.Slack(30 * time.Second)

// site runs command lines, in which ME stands for the user.
type site struct {
	*cluster.Cluster
	t    *testing.T
	user string
}

func newSite(t *testing.T) *site {
	me, err := user.Current()
	fatal.On(t, err)
	return &site{Cluster: cluster.Up(t, "--controllers", "1", "--nodes", "3", "--cpus", "4", "--gpus", "4"), t: t, user: me.Username}
}

func (s *site) try(line string) cluster.Outcome {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	var stdout, stderr strings.Builder
	shell := exec.CommandContext(ctx, "/bin/sh", "-c", strings.ReplaceAll(line, "=ME", "="+s.user))
	shell.Dir, shell.Env, shell.Stdout, shell.Stderr, shell.WaitDelay = s.Dir, s.Env, &stdout, &stderr, time.Second
	_ = shell.Run() // The exit code tells.
	return cluster.Outcome{Code: shell.ProcessState.ExitCode(), Stdout: stdout.String(), Stderr: stderr.String()}
}

func (s *site) run(line string) string {
	s.t.Helper()
	got := s.try(line)
	if got.Code != 0 {
		s.t.Fatalf("%s: %+v", line, got)
	}
	return strings.TrimSpace(got.Stdout)
}

func (s *site) refuses(line, message string) {
	s.t.Helper()
	if got := s.try(line); got.Code == 0 || !strings.Contains(got.Stderr, message) {
		s.t.Errorf("%s: %+v; want a refusal with %q", line, got, message)
	}
}

func (s *site) await(line, pattern string) {
	s.t.Helper()
	s.Eventually(patience, line+" prints "+pattern, func() bool { return regexp.MustCompile(pattern).MatchString(s.try(line).Stdout) })
}

func (s *site) prints(line, pattern string) {
	s.t.Helper()
	if got := s.try(line); !regexp.MustCompile(pattern).MatchString(got.Stdout + got.Stderr) {
		s.t.Errorf("%s: %+v; want %q", line, got, pattern)
	}
}

func (s *site) submit(options string) string {
	s.t.Helper()
	return s.run("sbatch --parsable --wrap 'sleep 1000' " + options)
}

func (s *site) cancel(ids ...string) {
	s.t.Helper()
	s.run("scancel " + strings.Join(ids, " "))
	for _, id := range ids {
		s.WaitState(patience, id, "CANCELLED")
	}
}

// createPurgedAfterASecond uses the API, because scontrol counts in minutes.
func (s *site) createPurgedAfterASecond() {
	r := &apiv1.Reservation{
		Name: "r", StartTime: timestamppb.Now(), EndTime: timestamppb.New(time.Now().Add(time.Hour)), NodeList: "n1", Users: []string{s.user},
		IgnoreJobs: true, PurgeAfterS: 1,
	}
	request := &apiv1.ChangeReservationRequest{RequestId: client.NewRequestID(), Change: &apiv1.ChangeReservationRequest_Create{Create: r}}
	_, err := s.Client().Reservations().ChangeReservation(s.t.Context(), request)
	fatal.On(s.t, err)
}

// limitRunTimeToASecond uses the API, because sacctmgr counts in minutes.
func (s *site) limitRunTimeToASecond(name string) {
	accounts := s.Client().Accounts()
	all, err := accounts.ListAccounts(s.t.Context(), &apiv1.ListAccountsRequest{})
	fatal.On(s.t, err)
	account := all.Accounts[slices.IndexFunc(all.Accounts, func(a *apiv1.Account) bool { return a.Name == name })]
	account.Limits.WallS = new(uint32(1))
	_, err = accounts.ChangeAccounts(s.t.Context(), &apiv1.ChangeAccountsRequest{RequestId: client.NewRequestID(), Accounts: []*apiv1.Account{account}})
	fatal.On(s.t, err)
}

func TestReservations(t *testing.T) {
	s := newSite(t)
	const create, show, remove = "scontrol create reservation ReservationName=r ", "scontrol show reservation r", "scontrol delete reservation r"

	s.run(create + "Start=now Duration=60 Nodes=n1 Users=-" + s.user)
	s.refuses("srun --reservation=r -t1 true", "may not use")
	s.refuses("scontrol update ReservationName=r Users=-nobody,daemon", "either allows or denies")
	s.run("scontrol update ReservationName=r Users=-nobody")
	if limit := s.run(`srun --reservation=r sh -c 'squeue -h -j $SLURM_JOB_ID -o %l'`); !regexp.MustCompile(`^5[5-9]:`).MatchString(limit) {
		t.Errorf("a job without --time has the limit %s in a reservation of an hour", limit)
	}
	s.run("scontrol update ReservationName=r Flags+=PURGE_COMP")
	s.await(show, "PURGE_COMP=00:05:00")
	s.run("scontrol update ReservationName=r Flags=PURGE_COMP=10")
	s.await(show, "PURGE_COMP=00:10:00")
	s.run(remove)
	s.createPurgedAfterASecond()
	s.await(show, "not found")

	s.run(create + "Start=now Duration=60 NodeCnt=1 Users=ME Flags=REPLACE")
	first := s.submit("--reservation=r -t5 --exclusive")
	s.WaitState(patience, first, "RUNNING")
	s.WaitState(patience, s.submit("--reservation=r -t5 --exclusive"), "RUNNING")
	s.cancel(strings.Fields(s.run("squeue -h -o %i"))...)
	s.run(remove)

	s.refuses(create+"Start=now Duration=60 Nodes=ALL Users=ME Flags=TIME_FLOAT", "StartTime in the future")
	s.run(create + "Start=now+10minutes Duration=60 Nodes=ALL Flags=MAINT,TIME_FLOAT")
	start := regexp.MustCompile(`StartTime=\S+`).FindString(s.run(show))
	long, short := s.submit("-t20"), s.submit("-t5")
	s.WaitState(patience, short, "RUNNING")
	s.await("squeue -h -o %T:%r -j "+long, "PENDING:ReqNodeNotAvail")
	s.cancel(long, short)
	s.await(show, "TIME_FLOAT")
	if later := regexp.MustCompile(`StartTime=\S+`).FindString(s.run(show)); later < start {
		t.Errorf("the start has moved from %s to %s", start, later)
	}
	s.run(remove)

	s.run("scontrol create PartitionName=part Nodes=n1")
	s.run(create + "Start=now Duration=60 PartitionName=part Nodes=ALL Users=ME Flags=PART_NODES")
	s.run("scontrol update PartitionName=part Nodes=n[1-2]")
	s.await(show, `Nodes=n\[1-2\]`)
}

func TestLimits(t *testing.T) {
	s := newSite(t)
	s.run("echo 'settings: {enforce_accounts: true}' | muster apply -f -")
	s.run("sacctmgr -i add qos q && sacctmgr -i add account lab && sacctmgr -i add user name=ME account=lab qos=q")
	const job, set = "-A lab -q q ", "sacctmgr -i modify qos q set "

	s.run(set + "MinTRES=gres/gpu=1 MaxTRESPerNode=gres/gpu=2 MaxTRESMins=gres/gpu=60")
	s.await("sacctmgr -nP show qos q format=MinTRES,MaxTRESPerNode,MaxTRESMins", `^gres/gpu=1\|gres/gpu=2\|gres/gpu=60\n`)
	s.refuses("sbatch --account=other --wrap true", "Invalid account or account/partition combination specified")
	s.refuses("srun "+job+"-t1 true", "at least 1 GPUs")
	s.refuses("srun "+job+"-t1 -N1 --gpus=4 true", "2 GPUs on each node")
	s.refuses("srun "+job+"-t31 --gpus=2 true", "60 GPU-minutes")
	id := s.submit(job + "-N2 --gpus=4")
	s.await("squeue -h -o %T:%l -j "+id, "RUNNING:15:00")
	s.run("scontrol suspend " + id)
	s.await("squeue -h -o %T -j "+id, "SUSPENDED")
	s.run("scontrol resume " + id)

	s.run(set + "GrpTRESRunMins=gres/gpu=70")
	long, short := s.submit(job+"-t20 --gpus=1"), s.submit(job+"-t5 --gpus=1")
	s.WaitState(patience, short, "RUNNING")
	s.await("muster why "+long, "running jobs of qos q")
	s.await("squeue -h -o %M -j "+id, "0:0[2-9]|[1-9].")
	s.cancel(id)
	s.WaitState(patience, long, "RUNNING")

	s.run("sacctmgr -i modify account lab set GrpWall=10:00:00")
	s.await("sacctmgr -nP show assoc account=lab format=GrpWall", "10:00:00")
	s.limitRunTimeToASecond("lab")
	late := s.submit(job + "-t1 --gpus=1")
	s.await("muster why "+late, "account lab has used up")
	s.run("sacctmgr -i modify account lab set RawUsage=0")
	s.WaitState(patience, late, "RUNNING")
}

func TestOptionsOfOtherSitesGetWhatTheyAskFor(t *testing.T) {
	s := newSite(t)
	id := s.submit("--requeue=expedite --exclusive=user")
	s.await("muster --json show job "+id, `(?s)"exclusiveUser": ?true.*"automaticRecovery": ?true`)
}

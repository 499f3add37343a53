package sharing

import (
	"fmt"
	"testing"
	"time"
)

func TestReservationsOfCoresGPUsAndLicenses(t *testing.T) {
	s := newSite(t)
	const create, show, remove = "scontrol create reservation ReservationName=r Start=now Duration=60 ", "scontrol show reservation r", "scontrol delete reservation r"

	s.run(create + "Users=ME Nodes=n1 TRES=gres/gpu=3")
	s.prints(show, "TRES=cpu=3,gres/gpu=3")
	s.refuses("srun --reservation=r -t1 --gpus=4 true", "more than the cores and GPUs of reservation r")
	s.run("srun -w n1 -t1 --gpus=1 true")
	outside := s.submit("-w n1 -t5 --gpus=2")
	s.await("muster why "+outside, "reservation r has a part of 1 node")
	s.run("srun --reservation=r -t1 -c3 --gpus=3 sleep 2")
	s.prints("muster usage --reservations --csv", `\nr,[^,]+,[^,]+,GPU-hours,0\.\d+,0\.00[1-9]\d+,0\.0+,0\.\d+\r?\n`)
	s.prints("sreport -nP -t seconds -T gres/gpu reservation utilization end=now+1hour format=name,allocated", `^r\|([6-9]|\d\d)\n`)
	first := s.submit("--reservation=r --gpus=3")
	s.WaitState(patience, first, "RUNNING")
	second := s.submit("--reservation=r --gpus=1")
	s.await("muster why "+second, "(?s)needs 1 node.*job "+first)
	s.prints("scontrol update ReservationName=r Duration-=30", "1 of its jobs are stopped at its end")
	s.cancel(second, first)
	s.run(remove)
	s.WaitState(patience, outside, "RUNNING")
	s.cancel(outside)

	s.run(create + "Groups=$(id -gn) NodeCnt=2 TRESPerNode=cpu:2")
	s.prints(show, `NodeCnt=2 CoreCnt=4 (?s:.*)Groups=\w`)
	s.run("srun --reservation=r -t1 -N2 -n4 true")
	s.prints("scontrol update ReservationName=r Groups=nosuch", "knows no group named nosuch")
	s.refuses("srun --reservation=r -t1 true", "it is for groups nosuch")
	s.run(remove)

	s.run("echo 'licenses: [{name: x, count: 3}]' | muster apply -f -")
	s.run(create + "Users=ME Licenses=x:2 Flags=LICENSE_ONLY")
	s.prints("scontrol show licenses", "Reserved=2")
	s.prints("echo 'licenses: {x: 1}' | muster apply --dry-run -f -", "reservation r has x:2")
	outside = s.submit("-t5 -L x:2")
	s.await("muster why "+outside, "licence x that reservation r has")
	s.run("srun --reservation=r -t1 -N3 -L x:2 true")
	s.run(remove)
	s.WaitState(patience, outside, "RUNNING")
	s.cancel(outside)

	s.run(create + "Users=ME Nodes=n1 MaxStartDelay=1")
	borrower := s.run(`sbatch --parsable -w n1 --exclusive -t5 --signal=RB:USR1@30 --wrap 'trap "echo >told; exit" USR1; echo >up; sleep 1000 & wait'`)
	s.await("ls", "up\n")
	s.run("srun --reservation=r -t1 cat told")
	s.prints("scontrol show job "+borrower, "Restarts=1")
}

func TestAFileDeclaresReservations(t *testing.T) {
	s := newSite(t)
	start := time.Now().Add(time.Hour).UTC()
	declare := func(fields, options string) string {
		return fmt.Sprintf("echo 'reservations: [{name: run, start_time: %s, end_time: %s, users: [%s], %s}]' | muster apply -f - %s",
			start.Format(time.RFC3339), start.Add(time.Hour).Format("2006-01-02T15:04"), s.user, fields, options)
	}
	s.run("scontrol create reservation ReservationName=other Start=now Duration=300 Users=ME Nodes=n3")
	s.refuses(declare("node_count: 3", "--dry-run"), "RESERVATION_IMPOSSIBLE")
	s.prints(declare("node_count: 2", "--dry-run"), "reservation run")
	s.prints("scontrol show reservation run", "not found")
	for _, fields := range []string{"node_count: 2", "node_list: [n2, n1], lend: true", "gpus: 6, recurrence: daily"} {
		s.run(declare(fields, ""))
		s.run(declare(fields, "--dry-run")) // It exits with 0 only if nothing would change.
	}
	s.prints("scontrol show reservation run", `Nodes=n\[1-2\](?s:.*)DAILY(?s:.*)gres/gpu=6`)
	s.run("muster cluster export | muster apply --prune -f -")
	s.prints("sinfo -hT", "(?s)other.*run")
	s.run(declare("node_count: 3", "--prune"))
	s.prints("sinfo -hT", `^run .*n\[1-3\]\n$`)
}

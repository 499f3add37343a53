//go:build integration

package inslurm

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// onPage returns the code block of the migration guide that follows a comment.
func onPage(t *testing.T, name string) string {
	page, err := os.ReadFile("../../../docs/operator/migrate-from-slurm.md")
	must(t, err)
	block := regexp.MustCompile("(?s)<!-- not run: e2e/slurm/inslurm runs " + name + " -->\n```\\w*\n(.*?)```").FindSubmatch(page)
	if block == nil {
		t.Fatalf("the page has no block %s", name)
	}
	return string(block[1])
}

// foundMuster returns a function that runs a script with Muster's commands, as root on its controller.
func (s *site) foundMuster() func(script string) string {
	s.copyPrograms()
	environment := fmt.Sprintf("export MUSTER_ROOT=%s/../c1 PATH=%s:$PATH; ", s.home, s.binDir+"/slurm")
	s.t.Cleanup(func() {
		_, _ = s.try(root, `for host in ../c1 ../lent/*; do MUSTER_ROOT=$host muster host stop; done; true`)
	})
	s.runAs(root, environment+"mkdir "+s.binDir+"/slurm; muster links "+s.binDir+"/slurm; muster init --name c1 --address 127.0.0.1")
	return func(script string) string {
		s.t.Helper()
		return s.runAs(root, environment+script)
	}
}

func TestAPoolBorrowsNodesFromSlurmAndReturnsThem(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 3})
	muster := s.foundMuster()
	s.inRepository(`cp -r ops/deploy/site $PREFIX/site`)
	programs := filepath.Join(filepath.Dir(s.binDir), "site")
	must(t, os.WriteFile(filepath.Join(programs, "slurm-loan.conf"), fmt.Appendf(nil, `export %s
SLURM_BIN=$(dirname $(type -p sinfo)) POLL_S=0.2
on_node() { MUSTER_ROOT=$HOME/../lent/$1 sh -c "${2/join/join --address 127.0.2.${1#n} --agent-option cpus=96 --agent-option memory=1900G --agent-option gpus=8}"; }
`, strings.Join(s.slurm.Env, " ")), 0o644))
	s.write("loan.yaml", strings.NewReplacer("/usr/share/muster/site", programs, "n[1-64]", "n[1-3]", "max_nodes: 16", "max_nodes: 3", "idle_time: 30m", "idle_time: 2s").Replace(onPage(t, "loan.yaml")))
	muster("muster apply -f loan.yaml")

	busy := s.run("sbatch --parsable -w n1 --wrap 'until [ -e finish ]; do sleep 0.2; done'")
	s.await("squeue -h -o %T", "RUNNING")
	s.runAs(root, "scontrol update NodeName=n3 State=DRAIN Reason='bad disk'")
	const states = "sinfo -hN -o '%N %T %E' | paste -s"
	for _, round := range []string{"first", "second"} {
		muster("sbatch -w n[1-2] -o " + round + ".out --wrap 'srun echo ran'")
		if round == "first" {
			s.await(states, "n1 draining lent to Muster\tn2 drained lent to Muster")
			s.expect(muster("squeue -h -o %T"), "^PENDING$")
			s.run("touch finish")
			s.awaitExit(busy, "0")
		}
		s.await("cat "+round+".out", "ran\nran")
		s.await(states, "n1 idle .*\tn2 idle ") // Slurm 24.11 may keep the reason.
		s.expect(s.run("srun -w n[1-2] hostname | sort; pgrep -fc '^[^ ]*muster-agent.*"+filepath.Dir(s.home)+"/lent' || true"), "n1\nn2\n0")
	}
	s.expect(muster("sbatch -w n3 -o /dev/null --wrap true; until muster pools | grep 'to lend'; do sleep 0.5; done; sleep 3"), "bad disk")
	s.expect(s.run(states), "n3 drained bad disk")
}

func TestUsageReservationsAndHistoryComeOverFromSlurm(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, slurmpeer.Config{Nodes: 3, Accounting: true, Settings: "PriorityType=priority/multifactor\nPriorityCalcPeriod=1\nPriorityWeightFairshare=1000\nAccountingStorageEnforce=limits\n"})
	muster := s.foundMuster()
	const accounts = "sacctmgr -i add account physics; sacctmgr -i add user nobody account=physics; "
	s.runAs(root, accounts)
	s.await("sbatch -J 'a|b' -N3 --exclusive --gres=gpu:4 -t 5 -a 1-2 --wrap 'srun sleep 3'", "Submitted")
	s.await("sacct -nX -s CD -S now-1hour -E now | wc -l", "^2$")
	s.runAs(root, `scontrol create reservation ReservationName=named Nodes=n[2-3] Users=nobody StartTime=now+1days Duration=60 Flags=DAILY,MAGNETIC
		scontrol create reservation ReservationName=counted NodeCnt=2 Accounts=physics StartTime=now+100minutes Duration=30
		scontrol create reservation ReservationName=outage Nodes=ALL Users=root StartTime=now+3hours Duration=60 Flags=MAINT,IGNORE_JOBS`)
	usage := s.await("sshare -nP -A physics -u nobody -o User,RawUsage", `^nobody\|([1-9]\d+)`)[1]
	s.runAs(root, onPage(t, "the export"))

	s.write("pool.yaml", "partitions: [{name: gpu, nodes: ALL, default: true}]\nsettings: {priority: {billing: {cpu: 1000}}}\n"+
		"node_pools: [{name: p, nodes: 'n[1-3]', shape: {cpus: 8, memory: 16000M, gpus: 4}, programs: {resume: /bin/true, suspend: /bin/true}}]\n")
	muster("muster apply -f pool.yaml --prune; " + accounts + onPage(t, "the import"))
	var got, want float64
	_, err := fmt.Sscan(muster("sshare -nP -a -A physics -o User,RawUsage | sed -n 's/nobody|//p'")+" "+usage, &got, &want)
	if must(t, err); got < 0.98*want-1 || got > 1.02*want {
		t.Errorf("Slurm's usage is %v, and Muster's %v", want, got)
	}
	const listing = "scontrol -o show reservation | grep -oE '(ReservationName|StartTime|EndTime|NodeCnt|Users|Accounts)=[^ ]*' | paste -s | sed 's/Reservation/\\n/g' | tr -d '\\t' | sort"
	if theirs, ours := s.run(listing), muster(listing); theirs != ours {
		t.Errorf("Slurm has\n%s\nand Muster\n%s", theirs, ours)
	}
	s.expect(muster("scontrol -o show reservation named"), `Nodes=n\[2-3\] .*DAILY`)

	s.write("site.json", `{"nodes": [{"names": "n[1-3]", "cpus": 8, "memory": "16000M", "gpus": 4}]}`)
	s.run("sacct -a -P -S now-1hour --format=ALL >everything.txt")
	for _, export := range []string{"history.txt", "everything.txt"} {
		s.expect(s.run("muster simulate --cluster site.json --trace "+export), `^gpu +2 +[\d.]+ s +1\.[5-9] s|^gpu +2 +[\d.]+ s +2\.\d s`)
	}
}

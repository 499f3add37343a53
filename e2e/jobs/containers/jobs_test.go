package containers

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/registry"
)

// cacheMB holds the small images of these tests, and one of largeMB but not two.
const (
	cacheMB = 100
	largeMB = 55
)

func TestContainerJobs(t *testing.T) {
	s := newSite(t, "--nodes", "2", "--image-cache-size", fmt.Sprint(cacheMB, "M"))
	user := s.newAccount(t)
	for _, test := range []struct {
		name string
		run  func(*testing.T, *site, *account)
	}{
		{"steps inherit the container of their job", stepsInherit},
		{"each component has its own image", componentsDiffer},
		{"a partition has a default image", defaultImage},
		{"a bad image or password fails with the cause", failuresNameTheCause},
		{"a private image stays private", privateImage},
		{"a slow fetch is shown and can be cancelled", slowFetch},
		{"a full cache keeps the images of unfinished jobs", fullCache},
		{"heartbeats and requeue work inside", heartbeatAndRequeue},
		{"a log inside is read", logInside},
		{"a local checkpoint is committed inside", localCheckpoint},
		{"compile caches outlive an attempt", compileCaches},
		{"a restart and a later step wait for the registry", registryOutage},
		{"a restart leaves a node whose cache is full", restartWithFullCache},
		{"saving over the job's image gives a warning", saveOverImage},
		{"a bad destination of a save fails before the tasks", badSaveDestination},
		{"an existing named container needs no image file", namedWithoutImage},
		{"enroot's variables set defaults", enrootDefaults},
		{"a named container is listed and removed", removeNamed},
		{"the image's py-spy runs inside, and ends with the job", pySpyOfTheImage},
		{"MPI runs over two nodes", mpi},
	} {
		t.Run(test.name, func(t *testing.T) {
			test.run(t, s, user.in(t))
			s.wantHealthyNodes(t)
		})
	}
}

func localCheckpoint(t *testing.T, s *site, user *account) {
	image, _ := s.pushMarked(t, "local/job:v1", "job")
	user.prints("replicated\nreplicated", `sbatch -Q -W -N2 --local-dir=1M -o local.out --wrap "srun -Q --container-image=$1 sh -c '
		cd \$MUSTER_LOCAL_DIR && mkdir part && cat /mark >part/shard &&
		muster checkpoint commit --local part --step 1 --wait >/dev/null && echo replicated'"; cat local.out`, image)
}

func compileCaches(t *testing.T, s *site, user *account) {
	image, _ := s.pushMarked(t, "compile/job:v1", "job")
	user.must(`mkdir own-tmp; cat >compile.sh <<'END'
#!/bin/sh
run="srun -Q --no-container-mount-home --container-image=$1"
$run sh -c 'for file in /tmp/torchinductor_$LOGNAME/kernel $TRITON_HOME/triton; do echo $MUSTER_ATTEMPT >>$file; cat $file; done'
[ $MUSTER_ATTEMPT = 2 ] || exit 1
TRITON_HOME=/own $run --container-mounts=./own-tmp:/tmp sh -c 'echo $TRITON_HOME /tmp/torch*'
END`)
	user.prints("1 1 1 2 1 2 /own /tmp/torch*",
		`sbatch -Q -W --on-failure=user-code:in-place:1 --requeue -o compile.out compile.sh $1; grep -v ^muster compile.out | xargs`, image)
}

func stepsInherit(t *testing.T, s *site, user *account) {
	image, _ := s.pushMarked(t, "inherit/job:v1", "job")
	other, _ := s.pushMarked(t, "inherit/step:v1", "step")
	user.must("mkdir data; echo mounted >data/file")
	user.prints(fmt.Sprintf("job\njob\nmounted\nstep\nmounted\nhost\n%d", user.uid), `salloc -Q -N2 --container-image=$1 --container-mounts=./data:/data sh -c '
		srun -Q cat /mark
		srun -Q -N1 cat /data/file
		srun -Q -N1 --container-image=$0 cat /mark /data/file
		srun -N1 --no-container sh -c "test -e /mark || echo host"
		srun -Q -N1 id -u' $2`, image, other)
	// The script itself runs in the container, and finds srun there.
	user.prints("job\njob\njob", `PYXIS_CONTAINER_IMAGE=$1 sbatch -Q -W -N2 -o batch.out --wrap 'cat /mark; srun -Q cat /mark'; cat batch.out`, image)
	user.prints("kept", `salloc -Q -N1 sh -c '
		srun -Q --container-image=$0 --container-name=c --container-writable --container-save=saved.sqsh sh -c "echo kept >/mark" &&
		srun -Q --container-name=c test -s /mark' $1 && srun -Q --container-image=./saved.sqsh cat /mark`, image)
}

func componentsDiffer(t *testing.T, s *site, user *account) {
	first, _ := s.pushMarked(t, "parts/a:v1", "a")
	second := s.squash(t, markedRoot(t, "b"), "b.sqsh")
	user.prints("0: a\n1: b", `srun -Q -l --container-image=$1 cat /mark : --container-image=$2 cat /mark | sort`, first, second)
	user.prints("b", `salloc -Q --container-image=$1 : --container-image=$2 srun -Q --het-group=1 cat /mark`, first, second)
}

func defaultImage(t *testing.T, s *site, user *account) {
	image, digest := s.pushMarked(t, "site/default:v1", "site")
	s.For(t).Must(s.Dir, "scontrol", "create", "PartitionName=boxed", "Nodes=ALL", "ContainerImage="+image, "ContainerMounts=/etc/passwd:/host-passwd:ro")
	job := user.must(`sbatch --parsable -W -p boxed --wrap 'srun -Q cat /mark >result; test -s /host-passwd'`)
	user.prints("site", "cat result")
	user.waitFor("ContainerImage="+image+" ContainerDigest="+digest, "scontrol show job $1", job)
	user.prints("host", `srun -Q -p boxed --no-container sh -c 'test -e /mark || echo host'`)
}

func failuresNameTheCause(t *testing.T, s *site, user *account) {
	missing := s.reference("team/missing:v1")
	for range 3 { // A node that was charged with these would be drained by now.
		user.fails(missingCause, "srun -N2 --container-image=$1 true", missing)
	}
	user.fails("/no/such.sqsh", "srun --container-image=/no/such.sqsh true")
	job := user.must("sbatch --parsable --requeue --container-image=$1 --wrap true", missing)
	if state := user.waitForEnd(job); state != "FAILED" {
		t.Errorf("the job is %s", state)
	}
	user.waitFor(missingCause, "muster show job $1", job)
	user.waitFor(missingCause, "cat slurm-$1.out", job)
	user.prints(user.name, "stat -c %U slurm-$1.out", job)
	// Only the step fails, and the script goes on.
	user.waitFor("went on", `salloc -Q sh -c 'srun --container-image=$0 true || echo went on' $1`, missing)

	image, _ := s.pushMarked(t, "team/guarded:v1", "guarded")
	user.setPassword("wrong-password")
	defer user.setPassword(registry.Password)
	out, err := user.sh("srun -N2 --container-image=$1 true", image)
	if err == nil || !strings.Contains(out, credentialsCause) || strings.Contains(out, "wrong-password") {
		t.Errorf("with a wrong password: %v\n%s", err, out)
	}
}

// Parts of the messages about images.
const (
	missingCause     = "not found in registry"
	credentialsCause = "credentials"
	cacheCause       = "image cache"
)

func privateImage(t *testing.T, s *site, owner *account) {
	image, digest := s.pushMarked(t, "private/model:v1", "trade-secret")
	owner.prints("trade-secret", "srun -Q -w n1 --export=NONE --container-image=$1 cat /mark", image)
	cached := strings.Fields(run(t, "grep", "-rlx", "--include=mark", "trade-secret", s.Dir))
	if len(cached) != 1 {
		t.Fatalf("the cache has the file at %q, want one place", cached)
	}
	stranger := s.newAccount(t)
	stranger.must("rm .config/enroot/.credentials")
	stranger.fails(credentialsCause, "srun -w n1 --container-image=$1 cat /mark", image)
	stranger.fails(credentialsCause, "srun -w n1 --container-image=$1 cat /mark", image+"@"+digest)
	stranger.fails("ermission denied", "srun -w n1 cat $1", cached[0])
	stranger.fails("ermission denied", "srun -w n1 --container-image=$1 cat /mark", filepath.Dir(cached[0]))

	stored, _ := exec.Command("grep", "-rlF", "--exclude=.credentials", "--exclude-dir="+owner.name, registry.Password, s.Dir).Output()
	if len(stored) > 0 {
		t.Errorf("the registry's password is stored in:\n%s", stored)
	}
}

func slowFetch(t *testing.T, s *site, user *account) {
	image, _ := s.pushMarked(t, "team/slow:v1", "slow")
	user.must(`printf '#!/bin/sh\nuntil [ -e %s/go ]; do sleep 0.1; done; echo %s\n' "$HOME" "$1" >password; chmod +x password`, registry.Password)
	user.setPassword("$(" + user.home + "/password)")
	defer user.setPassword(registry.Password)

	cancelled := user.must("sbatch --parsable --container-image=$1 --wrap true", image)
	user.waitFor("fetching image "+image, "muster why $1", cancelled)
	user.must("scancel $1", cancelled)
	user.waitFor("gone", `[ -z "$(squeue -h -j $1 -t CF,CG)" ] && ! grep -qs "$HOME/[p]assword" /proc/[0-9]*/cmdline && echo gone`, cancelled)

	user.must("srun -N2 --container-image=$1 cat /mark >slow.out 2>slow.err &", image)
	user.waitFor("fetching image "+image, "cat slow.err")
	user.must("touch go")
	user.waitFor("slow\nslow", "cat slow.out")
}

// squashLarge returns a squashfs file with a markedRoot of largeMB.
func (s *site) squashLarge(t *testing.T, mark string) string {
	t.Helper()
	root := markedRoot(t, mark)
	filler := make([]byte, largeMB<<20)
	rand.Read(filler)
	check(t, os.WriteFile(filepath.Join(root, "filler"), filler, 0o644))
	return s.squash(t, root, mark+".sqsh")
}

func fullCache(t *testing.T, s *site, user *account) {
	images := []string{s.squashLarge(t, "first"), s.squashLarge(t, "second")}
	// The job is unfinished, but no longer on the node, and the agent has restarted since.
	holder := user.must(`sbatch --parsable -w n1 --requeue -o holder.out --wrap "srun -Q --container-image=$1 cat /mark; sleep 600"`, images[0])
	user.waitFor("first", "cat holder.out")
	user.must("scontrol requeuehold $1", holder)
	user.waitFor("PENDING", "squeue -h -j $1 -o %T", holder)
	s.For(t).Dev("stop", "n1")
	s.For(t).Dev("start", "n1")
	user.fails(cacheCause, "srun -w n1 --container-image=$1 true", images[1])

	user.must("scancel $1", holder)
	user.prints("second", "srun -Q -w n1 --container-image=$1 cat /mark", images[1])
}

func heartbeatAndRequeue(t *testing.T, s *site, user *account) {
	image, _ := s.pushMarked(t, "team/restart:v1", "pinned")
	user.must(`printf '%s\n' '#!/bin/sh' 'set -e' 'muster heartbeat' 'echo "$(cat /mark) ${SLURM_RESTART_COUNT:-0}"' \
		'until [ -e /work/moved ]; do sleep 0.1; done' '[ -n "$SLURM_RESTART_COUNT" ] || { scontrol requeue $SLURM_JOB_ID; sleep 600; }' >restart.sh`)
	job := user.must("sbatch --parsable --requeue -o restart.out --container-image=$1 --container-mounts=.:/work restart.sh", image)
	user.waitFor("pinned 0", "cat restart.out")
	s.pushMarked(t, "team/restart:v1", "moved")
	user.must("touch moved")
	if state, output := user.waitForEnd(job), user.must("cat restart.out"); state != "COMPLETED" || !strings.Contains(output, "pinned 1") {
		t.Errorf("the job is %s:\n%s", state, output)
	}
	user.prints("moved", "srun -Q --container-image=$1 cat /mark", image)
}

func logInside(t *testing.T, s *site, user *account) {
	image := s.squash(t, markedRoot(t, "log"), "log.sqsh")
	const script = `exec >/tmp/train.log; echo "step: 7  loss: 2.5"; for i in 8 9 10 11; do echo "step: $i  loss: nan"; sleep 2; done; sleep 600`
	for _, option := range []string{"--no-container-remap-root", "--container-remap-root"} {
		job := user.must(`sbatch --parsable --progress-pattern=auto --container-image=$1 $2 --wrap "$3"`, image, option, script)
		user.waitFor("good step was 7", "muster postmortem "+job+" | grep -o 'good step was 7' | head -1")
	}
}

func saveOverImage(t *testing.T, s *site, user *account) {
	user.must("cp $1 own.sqsh", s.squash(t, markedRoot(t, "old"), "own.sqsh"))
	const step = "srun -Q --container-image=./own.sqsh --container-save="
	user.prints("", "salloc -Q "+step+"other.sqsh true")
	out := user.must("salloc -Q -n2 -N1 " + step + "own.sqsh true")
	if strings.Count(out, "save under another name") != 1 {
		t.Errorf("the step prints %q, want one warning", out)
	}
}

func badSaveDestination(t *testing.T, s *site, user *account) {
	image := s.squash(t, markedRoot(t, "unsaved"), "unsaved.sqsh")
	const step = "srun -Q --container-image=$1 --container-mounts=.:/out --container-save=$2 sh -c 'echo >/out/task-ran'"
	user.must("mkdir save-dir")
	user.fails("it is a directory", step, image, "save-dir")
	user.fails("no file can be created", step, image, "missing/a.sqsh")
	user.must("test ! -e task-ran")
}

func namedWithoutImage(t *testing.T, s *site, user *account) {
	user.must("cp $1 gone.sqsh", s.squash(t, markedRoot(t, "named"), "gone.sqsh"))
	const step = "srun -Q -N2 --container-image=./gone.sqsh --container-name=$1 cat /mark"
	user.prints("named\nnamed", step, "g")
	user.must("rm gone.sqsh")
	user.prints("named\nnamed", step, "g")
	user.fails("gone.sqsh", step, "new")
}

func enrootDefaults(t *testing.T, s *site, user *account) {
	image := s.squash(t, markedRoot(t, "defaults"), "defaults.sqsh")
	const step = `ENROOT_ROOTFS_WRITABLE=y ENROOT_MOUNT_HOME=y ENROOT_REMAP_ROOT=y srun -Q --container-image=$1 $2 sh -c '
		id -u; touch /new 2>/dev/null && echo writable; test -d $HOME/.config && echo home; true'`
	user.prints("0\nwritable\nhome", step, image, "")
	user.prints(fmt.Sprint(user.uid), step, image, "--container-readonly --no-container-mount-home --no-container-remap-root")
}

func mpi(t *testing.T, s *site, user *account) {
	compiler, err := exec.LookPath("mpicc.mpich")
	if err != nil {
		t.Skip("needs mpich and libmpich-dev")
	}
	root := registry.BusyboxRoot(t)
	program := filepath.Join(root, "bin", "ring")
	run(t, compiler, "-o", program, "../../../node/run/pmi/testdata/ring.c")
	addFiles(t, root, librariesOf(program)...)
	s.registry.Push(t, "team/mpi:v1", root, withPath)
	// UCX sees that both nodes are one machine, and would reach into the other node's container through /proc. With these
	// transports it has no such choice: System V segments belong to the IPC namespace, which the containers share.
	out := user.must("UCX_TLS=self,sysv srun -Q -N2 -n4 --mpi=pmi2 --container-image=$1 ring", s.reference("team/mpi:v1"))
	for rank, token := range []int{4, 2, 3, 4} {
		want := fmt.Sprintf("rank %d of 4: token %d, wrong 0, sum 6, local 2", rank, token)
		if !slices.Contains(strings.Split(out, "\n"), want) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
}

// The agent's answer is what muster doctor prints.
func TestTheAgentSaysWhyItRunsNoContainers(t *testing.T) {
	out := run(t, filepath.Join(cluster.Bin(t), "muster-agent"), "containers", "--container-runtime", "no-such-runtime",
		"--dir", t.TempDir(), "--name", "n1", "--listen", "127.0.0.1:0", "--controllers", "127.0.0.1:1")
	if !strings.Contains(out, "takes no container jobs") || !strings.Contains(out, "no-such-runtime") {
		t.Errorf("the agent says %q", out)
	}
}

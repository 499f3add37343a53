package containers

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestPyTorchTrainsInAnImageAndResumesInTheSameOne(t *testing.T) {
	s := newSite(t, "--nodes", "3")
	root := pyTorchRoot(t)
	user := s.newAccount(t)
	examples := filepath.Join(s.Dir, "examples")
	check(t, os.CopyFS(examples, os.DirFS("../../../examples")))
	submit := func(user *account, image, args string) string {
		return user.must(`IMAGE=$1 EXAMPLES=$2 sbatch --parsable $2/train.sbatch `+args, image, filepath.Join(examples, "container"))
	}
	wantTrained := func(user *account, job string) (output string) {
		state := user.waitForEnd(job)
		output = user.must("cat container-$1.out", job)
		if state != "COMPLETED" || !strings.Contains(output, "2 processes") || !regexp.MustCompile(`accuracy 0\.(8[5-9]|9)`).MatchString(output) {
			user.t.Fatalf("the job is %s:\n%s", state, output)
		}
		return output
	}

	digest := s.registry.Push(t, "team/pytorch:stable", root, withPath)
	// A first attempt pauses after its first checkpoint, so it cannot finish before the kill however slow the test is.
	const training = "--steps 200 --hang-at 60"
	fromRegistry := submit(user, s.reference("team/pytorch:stable"), training)
	fromFile := submit(user, s.squash(t, root, "pytorch.sqsh"), training)
	nodesOf := func(job string) []string {
		user.waitFor("step 60 loss", "cat container-$1.out", job)
		return strings.Fields(user.must("scontrol show hostnames $(squeue -h -j $1 -o %N)", job))
	}
	// Each job has two of the three nodes, so one kill hits both.
	first, second := nodesOf(fromRegistry), nodesOf(fromFile)
	shared := slices.DeleteFunc(first, func(node string) bool { return !slices.Contains(second, node) })
	s.pushMarked(t, "team/pytorch:stable", "an image without Python")
	s.For(t).Dev("kill", shared[len(shared)-1])

	for _, job := range []string{fromRegistry, fromFile} {
		if output := wantTrained(user, job); !strings.Contains(output, "resumed at step 50\n") {
			t.Errorf("job %s did not resume from its checkpoint:\n%s", job, output)
		}
	}
	shown := user.must("scontrol show job $1; muster show job $1", fromRegistry)
	if strings.Count(shown, digest) != 2 {
		t.Errorf("scontrol and muster do not both show the pinned digest %s:\n%s", digest, shown)
	}
}

//go:build integration

package programs

import (
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// program is a row of the table.
type program struct {
	name string
	// environment names a file of .ci/frameworks.
	environment string
	nodes       int
	// command is the line of the batch script.
	command string
	// signal is the value of --signal that the framework documents, if any.
	signal string
	// policy describes a program that Muster does not know, in place of --checkpoint-dir.
	policy string
	// printsLosses: the program prints its loss every step or two.
	printsLosses bool
	// secondSave has patterns for the files of step 20. With another text in place of vitalText, they cannot be loaded.
	secondSave []string
	vitalText  string
	// keepsOneSave: each save destroys the one before, so nothing can take the program back.
	keepsOneSave bool
	// savesInBackground: a save may be unfinished some steps later.
	savesInBackground bool
	// exitDelay is how long a rank lives on after an exception.
	exitDelay time.Duration
	// inexactSave is the file that the program saves on a notice, if it cannot resume exactly from there. To resume from such a
	// file by hand, a user copies it to resumePath.
	inexactSave, resumePath string

	// undisturbed has the final weights of a run without failures, once a test has needed them.
	undisturbed struct {
		sync.Mutex
		weights string
	}
}

var (
	trainer = &program{
		name: "trainer", environment: "pytorch", nodes: 1, command: "srun python train_trainer.py", printsLosses: true,
		secondSave: []string{"out/checkpoint-20/optimizer.pt"}, vitalText: torchLoader,
	}
	lightning = &program{
		name: "lightning", environment: "pytorch", nodes: 1, command: "srun python train_lightning.py", signal: "USR1@90",
		secondSave: []string{"out/*step=20.ckpt", "out/last.ckpt"}, vitalText: torchLoader,
		// After a save in the middle of an epoch, Lightning reads that epoch's data from the beginning.
		inexactSave: "out/hpc_ckpt_1.ckpt", resumePath: "out/last.ckpt",
	}
	ddp = &program{
		name: "ddp", environment: "pytorch", nodes: 2,
		command: "srun torchrun --nnodes=2 --nproc-per-node=1 --rdzv-backend=c10d --rdzv-id=$SLURM_JOB_ID " +
			"--rdzv-endpoint=$HEAD_NODE train_ddp.py",
		secondSave: []string{"out/step-20/*.distcp"}, vitalText: torchLoader,
	}
	jax = &program{
		name: "jax", environment: "orbax", nodes: 2, command: "srun python train_jax.py", savesInBackground: true, printsLosses: true,
		secondSave: []string{"out/20/default/ocdbt.process_*/d/*"}, vitalText: zstdMagic,
		// The rank waits at JAX's shutdown barrier, while the other waits for it in a collective.
		exitDelay: 5 * time.Minute,
	}
	loop = &program{name: "loop", environment: "pytorch", nodes: 1, command: "srun python train_loop.py", keepsOneSave: true}
	lab  = &program{
		name: "lab", environment: "pytorch", nodes: 1, command: "srun python train_lab.py", policy: labPolicy, printsLosses: true,
		secondSave: []string{"out/snap-20/w.npy"}, vitalText: "NUMPY",
	}

	// knownPrograms need no policy.
	knownPrograms = []*program{trainer, lightning, ddp, jax, loop}
	programs      = append(knownPrograms, lab)
)

const (
	// torchLoader is the function that a file of torch.save names for each tensor.
	torchLoader = "_rebuild_tensor_v2"
	// zstdMagic begins each chunk of an array that Orbax has saved.
	zstdMagic = "\x28\xb5\x2f\xfd"
)

const labPolicy = `log:
  progress: 'it=(?P<step>\d+) of (?P<total>\d+) L=(?P<loss>\S+)'
saves:
  dir: out
  name: 'snap-{step}'
  marker: DONE
  pointers: [CURRENT]
`

func (p *program) findPython(t *testing.T) string {
	return cluster.Python(t, p.environment, p.environment == "pytorch")
}

// options returns all that a user should have to add to a job.
func (p *program) options() []string {
	options := []string{"--auto-resume"}
	if p.policy == "" {
		options = append(options, "--checkpoint-dir=out")
	}
	if p.signal != "" {
		options = append(options, "--signal="+p.signal)
	}
	return options
}

// trainUndisturbed returns the final weights of a run without failures. The test fails if Muster restarts or holds that run.
func (p *program) trainUndisturbed(t *testing.T, c *cluster.Cluster) string {
	p.undisturbed.Lock()
	defer p.undisturbed.Unlock()
	if p.undisturbed.weights == "" {
		j := newJob(t, c, p, "undisturbed")
		j.submit(p.command, p.options()...)
		p.undisturbed.weights = j.awaitWeights()
	}
	return p.undisturbed.weights
}

// resumeByHand returns the final weights of a job without recovery options that starts from a checkpoint.
func (p *program) resumeByHand(t *testing.T, c *cluster.Cluster, checkpoint []byte) string {
	j := newJob(t, c, p, "resumed-by-hand")
	j.write(p.resumePath, string(checkpoint))
	j.submit(p.command)
	return j.awaitWeights()
}

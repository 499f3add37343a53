package policies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// trial is what `muster policy try` prints. A part that was not asked for is nil.
type trial struct {
	Log   *logTrial   `json:"log,omitempty"`
	Saves *savesTrial `json:"saves,omitempty"`
}

func tryCommand(a *cli.App) *cobra.Command {
	var log, dir string
	c := &cobra.Command{
		Use: "try [flags] FILE", Short: "Try a policy file on the log and the saves of an earlier run",
		Long: `Check a policy file, and show what Muster would read with it. This needs no cluster, and changes no file.
The exit code is 1 if no step is found in the log, or no complete save in the directory, and 2 if the file is refused.`,
		Example: "  muster policy try policy.yaml --log slurm-4711.out --dir out",
		Args:    cli.ExactlyOne("a policy file"),
		RunE: func(c *cobra.Command, args []string) error {
			if c.Flags().Changed("log") && log == "" || c.Flags().Changed("dir") && dir == "" {
				return cli.Usagef("--log and --dir cannot be empty; give a path, or leave out the option")
			}
			spec, err := readPolicy(args[0])
			if err != nil {
				return cli.Usagef("%v", err)
			}
			t, err := try(c.Context(), a, spec, log, dir)
			if err != nil {
				return err
			}
			if a.JSON {
				err = a.PrintValue(t)
			} else {
				t.write(a, args[0])
			}
			return cmp.Or(err, t.check())
		},
	}
	c.Flags().StringVar(&log, "log", "", "`file` with the program's output; - reads standard input")
	c.Flags().StringVar(&dir, "dir", "", "`directory` with the program's saves, in place of saves.dir")
	return c
}

// readPolicy returns the job that sbatch would make of a policy file and a --checkpoint-dir.
func readPolicy(name string) (*apiv1.JobSpec, error) {
	file, err := recovery.LoadPolicy("", name)
	if err != nil {
		return nil, err
	}
	spec, options := &apiv1.JobSpec{Requeue: true}, map[string][]string{"policy": {name}, "checkpoint-dir": {"."}}
	return spec, recovery.Fill(spec, recovery.Usual, file, func(option string) []string { return options[option] })
}

func try(ctx context.Context, a *cli.App, spec *apiv1.JobSpec, log, dir string) (t trial, err error) {
	if log != "" {
		text := a.In
		if log != "-" {
			file, err := os.Open(log)
			if err != nil {
				return t, fmt.Errorf("read the log: %w", err)
			}
			defer file.Close()
			text = file
		}
		if t.Log, err = tryLog(text, spec.Recovery); err != nil {
			return t, err
		}
	}
	if dir != "" {
		t.Saves, err = trySaves(ctx, dir, spec.Checkpoint.GetLayout())
	}
	return t, err
}

func (t trial) write(a *cli.App, name string) {
	var f cli.Fields
	f.Add("Policy", "%s is valid", name)
	if t.Log != nil {
		t.Log.addFields(&f)
	}
	if t.Saves != nil {
		t.Saves.addFields(&f)
	}
	f.Write(a.Out)
	if t.Saves != nil {
		t.Saves.writeTable(a)
	}
}

// check says what the policy has failed to recognise.
func (t trial) check() error {
	var missing []string
	if t.Log != nil && t.Log.Steps == 0 {
		missing = append(missing, "no training step was found in the log: describe its lines with log.progress")
	}
	if t.Saves != nil && t.Saves.Newest == "" {
		missing = append(missing, "no complete save was found: check saves.name and saves.marker")
	}
	if len(missing) == 0 {
		return nil
	}
	return errors.New(strings.Join(missing, "; "))
}

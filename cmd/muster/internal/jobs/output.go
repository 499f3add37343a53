package jobs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// OutputCommand is `muster output`.
func OutputCommand(a *cli.App) *cobra.Command {
	return cli.Group("output", "Pass a job's results to the jobs that depend on it",
		`A job can publish up to 1 MiB of results. Dependent jobs of the same user read them from the file named by $MUSTER_OUTPUTS,
keyed by job id. Scalar values are also exported as variables: "loss" becomes $MUSTER_OUTPUT_LOSS.

Results are passed on when the job completes successfully. Results of a failed or requeued attempt are discarded.`,
		outputSet(a), outputGet(a))
}

func outputSet(a *cli.App) *cobra.Command {
	var file string
	c := &cobra.Command{
		Use: "set KEY=VALUE… | --json FILE", Short: "Publish results from inside a job",
		Long: `Publish results of the current job. New keys are added to the results published so far; existing keys are replaced.

true and false keep their type, and so does a number that reads back as the same text. Any other VALUE, such as 1.10 or
1234e56, is a string. KEY:=JSON publishes a value of any type, as in accuracy:=0.90. So does a JSON object with --json FILE
("-" reads stdin). A null value deletes the key.`,
		Example: "  muster output set checkpoint=/data/run7/final loss=0.25\n  echo '{\"layers\": [1, 2]}' | muster output set --json -",
		RunE: func(c *cobra.Command, args []string) error {
			if (len(args) == 0) == (file == "") {
				return cli.Usagef("output set needs KEY=VALUE, or --json FILE: %s", c.UseLine())
			}
			in := recovery.Find(os.Getenv)
			if in.Attempt == 0 {
				return cli.Usagef("output set must run inside a job: MUSTER_JOB_ID and MUSTER_ATTEMPT are not set")
			}
			object, err := outputsOf(args, a.ErrOut)
			if file != "" {
				object, err = readOutputs(a, file)
			}
			if err != nil {
				return err
			}
			a.OutlastOutages()
			return a.WithClient(c.Context(), func(api *client.Client) error {
				_, err := api.Jobs().PublishOutputs(c.Context(), &apiv1.PublishOutputsRequest{
					RequestId: client.NewRequestID(), JobId: in.Job, Attempt: in.Attempt, Json: object,
				})
				return err
			})
		},
	}
	// It takes the place of the flag of all commands, which prints JSON: this one prints nothing.
	c.Flags().StringVar(&file, "json", "", "`file` with a JSON object; - means stdin")
	return c
}

func readOutputs(a *cli.App, file string) ([]byte, error) {
	data, err := smallfile.ReadArgument(file, a.In, maxOutputsRead)
	if errors.Is(err, smallfile.ErrTooLarge) {
		return nil, fmt.Errorf("%s has more than %d bytes; a job publishes at most 1 MiB. Write large results to a file and publish its path", file, maxOutputsRead)
	}
	if err != nil {
		return nil, fmt.Errorf("read the outputs: %w", err)
	}
	return data, nil
}

// maxOutputsRead is more than a job may publish: spaces between members do not count.
const maxOutputsRead = 4 << 20

func outputGet(a *cli.App) *cobra.Command {
	var unfinished bool
	var order string
	c := &cobra.Command{
		Use: "get JOB [KEY]", Short: "Print a job's published results, or one value",
		Long: `Print a job's published results, or one value. For the id of an array, print a table with a row for each element.
The table shortens long values; --json has them whole.`,
		Example: "  muster output get 17 loss\n  muster output get 20 --sort loss\n  muster output get 20 --sort=-accuracy --json",
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 0 || len(args) > 2 {
				return cli.Usagef("output get needs a job id and an optional key: %s", c.UseLine())
			}
			id, element, err := jobselect.ParseElement(args[0])
			if err != nil {
				return err
			}
			return a.WithClient(c.Context(), func(api *client.Client) error {
				records, err := jobselect.ListArray(c.Context(), api, args[0])
				if err != nil {
					return err
				}
				if len(records) > 0 {
					rows, err := fetchArrayOutputs(c.Context(), api, records, unfinished)
					if err != nil {
						return err
					}
					return printArrayOutputs(a, rows, args[1:], order)
				}
				if order != "" {
					return cli.Usagef("--sort needs the id of a whole array, which %s is not", args[0])
				}
				request := &apiv1.GetOutputsRequest{JobId: id, ArrayIndex: element, Unfinished: unfinished}
				answer, err := api.Jobs().GetOutputs(c.Context(), request)
				if err != nil {
					return err
				}
				if len(answer.Json) == 0 && !unfinished && hasUnfinishedOutputs(c.Context(), api, request) {
					message := fmt.Sprintf("job %s has not ended, and its outputs appear when it completes; to read them now, add --unfinished", args[0])
					if len(args) == 2 {
						return errors.New(message)
					}
					fmt.Fprintln(a.ErrOut, "muster:", message)
				}
				return printOutputs(a, args, answer.Json)
			})
		},
	}
	c.Flags().StringVar(&order, "sort", "", "sort an array's elements by this `key`, lowest first; -KEY puts the highest first")
	c.Flags().BoolVar(&unfinished, "unfinished", false, "include results of a running job, which are final only if the job succeeds")
	return c
}

// hasUnfinishedOutputs reports whether the running attempt of a job has published something.
func hasUnfinishedOutputs(ctx context.Context, api *client.Client, job *apiv1.GetOutputsRequest) bool {
	answer, err := api.Jobs().GetOutputs(ctx, &apiv1.GetOutputsRequest{JobId: job.JobId, ArrayIndex: job.ArrayIndex, Unfinished: true})
	return err == nil && len(answer.Json) > 0
}

// printOutputs prints an object, or the value that args[1] names: text as it is, everything else as JSON.
func printOutputs(a *cli.App, args []string, object []byte) error {
	if len(args) == 1 {
		if len(object) == 0 {
			object = []byte("{}")
		}
		var b bytes.Buffer
		if err := json.Indent(&b, object, "", "  "); err != nil {
			return fmt.Errorf("read the outputs of job %s: %w", args[0], err)
		}
		_, err := fmt.Fprintln(a.Out, b.String())
		return err
	}
	var members map[string]json.RawMessage
	if len(object) > 0 {
		if err := json.Unmarshal(object, &members); err != nil {
			return fmt.Errorf("read the outputs of job %s: %w", args[0], err)
		}
	}
	raw, found := members[args[1]]
	if !found {
		return fmt.Errorf("job %s has published no %q: see `muster output get %s`", args[0], args[1], args[0])
	}
	text := string(raw)
	if raw[0] == '"' && !a.JSON {
		if err := json.Unmarshal(raw, &text); err != nil {
			return fmt.Errorf("read the outputs of job %s: %w", args[0], err)
		}
	}
	_, err := fmt.Fprintln(a.Out, text)
	return err
}

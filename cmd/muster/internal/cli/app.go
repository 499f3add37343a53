package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/login"
)

// App is what all commands share: the standard streams and the global flags.
type App struct {
	In          io.Reader
	Out, ErrOut io.Writer
	Colour      bool

	// Flags of all commands.
	JSON    bool
	Socket  string
	Timeout time.Duration

	// Patient is client.Config.Patient. A command sets it before it connects.
	Patient bool
}

// AddFlags declares the flags of all commands.
func (a *App) AddFlags(flags *pflag.FlagSet) {
	flags.BoolVar(&a.JSON, "json", false, "print JSON")
	flags.StringVar(&a.Socket, "socket", "", "path of the local agent's `socket` (default: $MUSTER_AGENT_SOCKET, then /run/muster/agent.sock)")
	flags.DurationVar(&a.Timeout, "timeout", 0, "timeout for each request (default: $MUSTER_TIMEOUT, then 30s)")
}

// outageTimeout is as long as a job's srun waits. Controllers remember a request id for 15 minutes.
const outageTimeout = 10 * time.Minute

// OutlastOutages lengthens the default timeout, for a command whose failure would end a job's script or lose its results.
func (a *App) OutlastOutages() {
	if a.Timeout == 0 && os.Getenv(client.TimeoutVariable) == "" {
		a.Timeout = outageTimeout
	}
}

// errNoAgent wraps failures to find a cluster at all.
var errNoAgent = errors.New("no cluster")

// Connect finds the cluster through the local agent. The caller closes the client; most commands use WithClient instead.
func (a *App) Connect(ctx context.Context) (*client.Client, error) {
	c, err := client.Open(ctx, client.Config{Socket: a.Socket, Timeout: a.Timeout, Patient: a.Patient, ViaAgent: true})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoAgent, err)
	}
	return c, nil
}

// Connector opens a client, as App.Connect does.
type Connector func(context.Context) (*client.Client, error)

// WithClient calls use with a client that is closed afterwards.
func (open Connector) WithClient(ctx context.Context, use func(*client.Client) error) error {
	api, err := open(ctx)
	if err != nil {
		return err
	}
	defer api.Close()
	return use(api)
}

// WithClient calls use with a client from Connect.
func (a *App) WithClient(ctx context.Context, use func(*client.Client) error) error {
	return Connector(a.Connect).WithClient(ctx, use)
}

// Connected makes the RunE of a command that has nothing to check before it connects.
func (a *App) Connected(run func(ctx context.Context, api *client.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		return a.WithClient(c.Context(), func(api *client.Client) error { return run(c.Context(), api, args) })
	}
}

// JSONForm is how --json writes the API's messages.
var JSONForm = protojson.MarshalOptions{EmitDefaultValues: true}

// PrintJSON prints a message as one indented object.
func (a *App) PrintJSON(m proto.Message) error {
	return a.printMessage(m, func(b *bytes.Buffer, text []byte) error { return json.Indent(b, text, "", "  ") })
}

// Report prints answer with --json, and otherwise the formatted text.
func (a *App) Report(answer proto.Message, format string, args ...any) error {
	if a.JSON {
		return a.PrintJSON(answer)
	}
	fmt.Fprintf(a.Out, format, args...)
	return nil
}

// PrintJSONLine prints a message as one line.
func (a *App) PrintJSONLine(m proto.Message) error { return a.printMessage(m, json.Compact) }

// printMessage lays the JSON out anew, because protojson varies its blanks on purpose.
func (a *App) printMessage(m proto.Message, layOut func(*bytes.Buffer, []byte) error) error {
	var b bytes.Buffer
	text, err := JSONForm.Marshal(m)
	if err == nil {
		err = layOut(&b, text)
	}
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	_, err = fmt.Fprintln(a.Out, b.String())
	return err
}

// PrintValue prints a value that is no message of the API.
func (a *App) PrintValue(v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	_, err = fmt.Fprintln(a.Out, string(text))
	return err
}

// ProgressWriter keeps the steps of a long command out of its JSON.
func (a *App) ProgressWriter() io.Writer {
	if a.JSON {
		return a.ErrOut
	}
	return a.Out
}

// UsesToken reports whether Connect uses a token instead of the local agent.
func (a *App) UsesToken() bool { return a.Socket == "" && login.IsActive() }

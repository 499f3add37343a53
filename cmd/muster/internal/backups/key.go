package backups

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/ops/backup"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	recoveryKeyVariable = "MUSTER_RECOVERY_KEY"
	// maxKeyFile leaves space for the saved output of `muster init` around the key.
	maxKeyFile = 1 << 20
)

const backupKeyHelp = `Manage the recovery key, which decrypts backups. Without a subcommand, its public half is shown.

The cluster cannot decrypt its own backups and cannot show the key again. Commands read the key from --key-file FILE,
from standard input with --key-file -, or from $MUSTER_RECOVERY_KEY.`

const keyReplacementWarning = "Existing backups stay encrypted with the old key: keep it until they have expired."

// keyFlag says where a command finds the recovery key.
type keyFlag struct{ file string }

func addKeyFlag(c *cobra.Command) *keyFlag {
	f := &keyFlag{}
	c.Flags().StringVar(&f.file, "key-file", "", "`file` with the recovery key, or - for standard input (default: $"+recoveryKeyVariable+")")
	return f
}

func (f *keyFlag) isGiven() bool { return f.file != "" || os.Getenv(recoveryKeyVariable) != "" }

// readRecoveryKey reads the key from a file, standard input or the environment.
func readRecoveryKey(a *cli.App, f *keyFlag) (*backup.RecoveryKey, error) {
	source := f.file
	var text string
	var err error
	switch {
	case !f.isGiven():
		return nil, cli.Usagef("the recovery key is needed: give --key-file FILE, --key-file - or $%s", recoveryKeyVariable)
	case strings.Contains(strings.ToUpper(f.file), "AGE-SECRET-KEY-"):
		return nil, cli.Usagef("--key-file takes the name of a file, not the key: other users can see a command's arguments")
	case f.file == "":
		source, text = "$"+recoveryKeyVariable, os.Getenv(recoveryKeyVariable)
	case f.file == "-":
		source = "standard input"
		text, err = readKeyFromInput(a)
	default:
		text, err = readKeyFile(f.file)
	}
	if err != nil {
		return nil, fmt.Errorf("read the recovery key: %w", err)
	}
	key, err := backup.ParseRecoveryKey(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}
	return key, nil
}

func readKeyFile(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxKeyFile))
	return string(text), err
}

// readKeyFromInput prompts without echo on a terminal.
func readKeyFromInput(a *cli.App) (string, error) {
	descriptor, isTerminal := inputTerminal(a)
	if !isTerminal {
		text, err := io.ReadAll(io.LimitReader(a.In, maxKeyFile))
		return string(text), err
	}
	fmt.Fprint(a.ErrOut, "Recovery key: ")
	defer fmt.Fprintln(a.ErrOut)
	text, err := term.ReadPassword(descriptor)
	return string(text), err
}

func inputTerminal(a *cli.App) (descriptor int, isTerminal bool) {
	file, isFile := a.In.(*os.File)
	if !isFile {
		return 0, false
	}
	return int(file.Fd()), term.IsTerminal(int(file.Fd()))
}

// keyDescription is a recovery key in JSON output.
type keyDescription struct {
	RecoveryKey string `json:"recovery_key,omitempty"`
	Recipient   string `json:"recipient"`
}

func backupKeyCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use: "key", Short: "Create or replace the recovery key", Long: backupKeyHelp, Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			status, err := getBackupStatus(c.Context(), a)
			switch {
			case err != nil:
				return err
			case status.Recipient == "":
				return errors.New("the cluster has no recovery key: create one with `muster backup key create`")
			case a.JSON:
				return a.PrintValue(keyDescription{Recipient: status.Recipient})
			}
			fmt.Fprintln(a.Out, status.Recipient)
			return nil
		},
	}
	c.AddCommand(keyCreateCommand(a), keyGenerateCommand(a), keySetCommand(a))
	return c
}

const replaceKeyUsage = "replace the cluster's key without asking; existing backups still need the old one"

func keyCreateCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{Use: "create", Short: "Create the cluster's recovery key and print it, once", Args: cli.NoArguments}
	replace := c.Flags().Bool("replace", false, replaceKeyUsage)
	c.RunE = func(c *cobra.Command, _ []string) error {
		key, err := backup.NewRecoveryKey()
		if err != nil {
			return err
		}
		err = storeRecoveryKey(c.Context(), a, key, *replace)
		if errors.As(err, new(unknownKeyOutcome)) {
			fmt.Fprintln(a.ErrOut, "muster: the cluster may have stored the key below; keep it, and compare with `muster backup key`")
			return errors.Join(err, PrintRecoveryKey(a, key))
		}
		if err != nil {
			return err
		}
		return PrintRecoveryKey(a, key)
	}
	return c
}

func keyGenerateCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "generate", Short: "Print a new recovery key without storing it in a cluster", Args: cli.NoArguments,
		RunE: func(*cobra.Command, []string) error {
			key, err := backup.NewRecoveryKey()
			if err != nil {
				return err
			}
			return PrintRecoveryKey(a, key)
		},
	}
}

func keySetCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{Use: "set --key-file FILE", Short: "Make an existing key the cluster's recovery key", Args: cli.NoArguments}
	keySource := addKeyFlag(c)
	replace := c.Flags().Bool("replace", false, replaceKeyUsage)
	c.RunE = func(c *cobra.Command, _ []string) error {
		key, err := readRecoveryKey(a, keySource)
		if err != nil {
			return err
		}
		if err := storeRecoveryKey(c.Context(), a, key, *replace); err != nil {
			return err
		}
		if a.JSON {
			return a.PrintValue(keyDescription{Recipient: key.Recipient()})
		}
		fmt.Fprintf(a.Out, "Backups are encrypted to %s.\n", key.Recipient())
		return nil
	}
	return c
}

// storeRecoveryKey gives the cluster the public half of a key. Replacing another key needs the flag or a confirmation.
func storeRecoveryKey(ctx context.Context, a *cli.App, key *backup.RecoveryKey, mayReplace bool) error {
	return a.WithClient(ctx, func(c *client.Client) error {
		status, err := c.Backups().GetBackupStatus(ctx, &apiv1.GetBackupStatusRequest{})
		if err != nil {
			return err
		}
		old := status.Recipient
		if old == key.Recipient() {
			return nil
		}
		if old != "" && !mayReplace && !confirmKeyReplacement(a, old) {
			return fmt.Errorf("the cluster already has a recovery key (public half %s); add --replace to replace it. %s", old, keyReplacementWarning)
		}
		if err := ProposeRecoveryKey(ctx, c, key, old); err != nil {
			return err
		}
		if old != "" {
			fmt.Fprintf(a.ErrOut, "Replaced the key %s. %s\n", old, keyReplacementWarning)
		}
		return nil
	})
}

func confirmKeyReplacement(a *cli.App, old string) bool {
	if _, isTerminal := inputTerminal(a); !isTerminal {
		return false
	}
	fmt.Fprintf(a.ErrOut, "The cluster has a recovery key (public half %s).\n%s\nReplace it? [y/N] ", old, keyReplacementWarning)
	answer, _ := bufio.NewReader(a.In).ReadString('\n') // no answer means no
	answer = strings.ToLower(strings.TrimSpace(answer))
	return answer == "y" || answer == "yes"
}

// unknownKeyOutcome marks an error after which the cluster may be using the key, which therefore must not be thrown away.
type unknownKeyOutcome struct{ error }

func (e unknownKeyOutcome) Unwrap() error { return e.error }

// ProposeRecoveryKey gives the cluster the public half of a key, in place of the one named by replaces.
func ProposeRecoveryKey(ctx context.Context, c *client.Client, key *backup.RecoveryKey, replaces string) error {
	_, err := c.Backups().ChangeBackups(ctx, &apiv1.ChangeBackupsRequest{
		RequestId: client.NewRequestID(),
		Change:    &apiv1.ChangeBackupsRequest_Key{Key: key.BackupKey()},
		Replaces:  replaces,
	})
	if err != nil && (cli.IsNoAnswer(err) || ctx.Err() != nil) {
		return unknownKeyOutcome{err}
	}
	return err
}

// PrintRecoveryKey prints a valid key file, so that the output can be redirected to one.
func PrintRecoveryKey(a *cli.App, key *backup.RecoveryKey) error {
	if a.JSON {
		return a.PrintValue(keyDescription{RecoveryKey: key.Secret(), Recipient: key.Recipient()})
	}
	_, err := fmt.Fprintf(a.Out, "# Recovery key. It is shown only once, and no backup can be restored without it.\n"+
		"# Keep it secret and outside the cluster, for example in a password manager.\n"+
		"# public half: %s\n%s\n", key.Recipient(), key.Secret())
	return err
}

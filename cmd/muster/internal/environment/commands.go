package environment

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/proto/containerspec"
	"github.com/muster-hpc/muster/rpc/client"
)

// Command is `muster env`.
func Command(a *cli.App) *cobra.Command {
	return cli.Group("env", "Edit a partition's default image, and open a shell in it",
		`Edit the default image of a partition. Each edit saves a version, which new jobs get; a job that has started keeps its own.
See docs/operator/environment.md.`, editCommand(a), shellCommand(a), listCommand(a), rollbackCommand(a), pruneCommand(a))
}

func shellCommand(a *cli.App) *cobra.Command {
	var partition string
	c := &cobra.Command{
		Use: "shell [COMMAND...]", Short: "Run a shell on this host in the image that new jobs get",
		Long:    "Run a shell, or COMMAND, on this host in the partition's image, with your home and working directory. The image is read-only.",
		Example: "  muster env shell\n  muster env shell -p gpu python3 prepare.py",
		RunE: a.Connected(func(ctx context.Context, api *client.Client, command []string) error {
			p, err := readPartition(ctx, api, partition)
			if err != nil {
				return err
			}
			ofPartition, invalid := containerspec.OfPartition(p)
			dir, _ := os.Getwd() // Without one the image's counts.
			options, unwritable := protojson.Marshal(containerspec.WithDefault(nil, ofPartition, dir))
			program, err := cli.SiblingPath("muster-container")
			if err := cmp.Or(invalid, unwritable, err); err != nil {
				return err
			}
			if len(command) == 0 {
				command = anyShell
			}
			return fmt.Errorf("run %s: %w", program, syscall.Exec(program, append([]string{program, "shell", string(options)}, command...), environmentFor(a)))
		}),
	}
	c.Flags().StringVarP(&partition, "partition", "p", "", "`name` of the partition (default: the default one)")
	c.Flags().SetInterspersed(false)
	return c
}

func listCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "list PARTITION", Short: "List the versions", Args: cli.ExactlyOne("a partition"), Example: "  muster env list gpu",
		RunE: a.Connected(func(ctx context.Context, api *client.Client, args []string) error {
			s, err := openStore(ctx, api, args[0])
			if err != nil {
				return err
			}
			all, err := s.list(ctx, api)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(all, func(v version) bool { return v.IsCurrent }) {
				fmt.Fprintf(a.ErrOut, "muster: warning: new jobs need %s, which is not there; mount its storage, or roll back\n", s.image(s.EnvironmentVersion))
			}
			if a.JSON {
				return a.PrintValue(all)
			}
			table := cli.Table{Header: []string{"VERSION", "FROM", "SAVED", "BY", "JOBS", "MESSAGE"}}
			for _, v := range all {
				name, base, saved := fmt.Sprint(v.Number), "-", "-"
				if v.IsCurrent {
					name += " (current)"
				}
				if !v.Time.IsZero() {
					base, saved = fmt.Sprint(v.Base), v.Time.Local().Format(time.DateTime)
				}
				table.Add(name, base, saved, cmp.Or(v.User, "-"), fmt.Sprint(v.Jobs), strings.Join(strings.Fields(v.Message), " "))
			}
			table.Write(a.Out, a.Colour)
			return nil
		}),
	}
}

func rollbackCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "rollback PARTITION [VERSION]", Short: "Give new jobs another version", Args: cobra.MatchAll(cli.AtLeastOne("a partition"), cobra.MaximumNArgs(2)),
		Long:    "Give new jobs VERSION, or the version from which the current one was made. Nothing is deleted. Admins only.",
		Example: "  muster env rollback gpu\n  muster env rollback gpu 7",
		RunE: a.Connected(func(ctx context.Context, api *client.Client, args []string) error {
			return withLock(ctx, api, args[0], func(s store) error {
				all, err := s.versions()
				if err != nil {
					return err
				}
				wanted := "before " + fmt.Sprint(s.EnvironmentVersion)
				if len(args) == 2 {
					wanted = args[1]
				} else if i := slices.IndexFunc(all, func(v version) bool { return v.IsCurrent && !v.Time.IsZero() }); i >= 0 {
					wanted = fmt.Sprint(all[i].Base)
				}
				number, err := strconv.ParseUint(wanted, 10, 32)
				if err != nil || !slices.ContainsFunc(all, func(v version) bool { return v.Number == uint32(number) }) {
					return fmt.Errorf("there is no version %s; name one that `muster env list %s` shows", wanted, s.Name)
				}
				if err := s.moveTo(ctx, api, uint32(number), false); err != nil {
					return err
				}
				fmt.Fprintf(a.Out, "New jobs of partition %s get version %d.\n", s.Name, number)
				return nil
			})
		}),
	}
}

func pruneCommand(a *cli.App) *cobra.Command {
	var keep uint16
	c := &cobra.Command{
		Use: "prune PARTITION", Short: "Delete old versions", Args: cli.ExactlyOne("a partition"), Example: "  muster env prune gpu --keep 5",
		Long: "Delete the versions that are not among the newest, not current, and not used by an unfinished job. Admins only.",
		RunE: a.Connected(func(ctx context.Context, api *client.Client, args []string) error {
			if keep == 0 {
				return cli.Usagef("--keep must be at least 1: the newest version shows which number is next")
			}
			return withLock(ctx, api, args[0], func(s store) error { return s.prune(ctx, a, api, int(keep)) })
		}),
	}
	c.Flags().Uint16Var(&keep, "keep", 3, "`number` of newest versions to keep, at least 1")
	return c
}

func (s store) prune(ctx context.Context, a *cli.App, api *client.Client, keep int) error {
	all, err := s.list(ctx, api)
	if err != nil {
		return err
	}
	for _, v := range all[1:max(1, len(all)-keep)] {
		if v.IsCurrent || v.Jobs > 0 {
			fmt.Fprintf(a.Out, "Version %d is in use, and stays.\n", v.Number)
			continue
		}
		if err := cmp.Or(os.Remove(v.Image), os.Remove(s.note(v.Number))); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		fmt.Fprintf(a.Out, "Deleted version %d.\n", v.Number)
	}
	entries, err := os.ReadDir(s.dir())
	for _, entry := range entries {
		info, statErr := entry.Info()
		if statErr == nil && strings.HasPrefix(entry.Name(), unfinishedPrefix) && time.Since(info.ModTime()) > abandonedAfter {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir(), entry.Name())))
		}
	}
	return err
}

package hostctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonconfig"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// WriteConfig writes a daemon's configuration file. A file with which the daemon can start stays as it is. One that lacks
// required options, as configuration management may put in place beforehand, keeps its values and gets the others added.
func (h *Host) WriteConfig(ctx context.Context, d Daemon, s Settings) error {
	text, isNew, err := h.renderConfig(ctx, d, s)
	if err != nil || !isNew {
		return err
	}
	if err := h.MakeDirs(); err != nil {
		return err
	}
	return atomicfile.WriteDurable(h.ConfigPath(d), text, 0o644)
}

// PlanConfig returns what ReadConfig would return after WriteConfig. It changes nothing.
func (h *Host) PlanConfig(ctx context.Context, d Daemon, s Settings) (Config, error) {
	text, _, err := h.renderConfig(ctx, d, s)
	if err != nil {
		return Config{}, err
	}
	entries, err := daemonconfig.Parse(h.ConfigPath(d), text)
	return configOf(entries), err
}

// HasCompleteConfig reports whether the daemon can start with its configuration file.
func (h *Host) HasCompleteConfig(ctx context.Context, d Daemon) bool {
	return h.CheckConfigFile(ctx, d) == nil
}

// CheckConfigFile returns the error with which the installed daemon would refuse its configuration file.
func (h *Host) CheckConfigFile(ctx context.Context, d Daemon) error {
	if !h.IsConfigured(d) {
		return h.ExplainMissingConfig(d)
	}
	_, err := h.printConfig(ctx, d, "--config", h.ConfigPath(d))
	return err
}

// printConfig lets the daemon check options and print them. Only the daemon knows all of its flags.
func (h *Host) printConfig(ctx context.Context, d Daemon, args ...string) ([]byte, error) {
	return h.askDaemon(ctx, d, "config", args...)
}

// askDaemon runs a command of a daemon's program, and returns what it prints or its refusal.
func (h *Host) askDaemon(ctx context.Context, d Daemon, verb string, args ...string) ([]byte, error) {
	text, err := exec.CommandContext(ctx, h.Program(d), append([]string{verb}, args...)...).Output()
	var refusal *exec.ExitError
	switch {
	case errors.As(err, &refusal) && len(refusal.Stderr) > 0:
		return nil, errors.New(strings.TrimSpace(string(refusal.Stderr)))
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%s is missing: install all of Muster's programs in one directory", h.Program(d))
	case err != nil:
		return nil, fmt.Errorf("run %s: %w", h.Program(d), err)
	}
	return text, nil
}

func (h *Host) renderConfig(ctx context.Context, d Daemon, s Settings) (text []byte, isNew bool, _ error) {
	options, err := h.listOptions(d, s)
	if err != nil {
		return nil, false, err
	}
	path := h.ConfigPath(d)
	present, err := daemonconfig.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		text, err = h.printConfig(ctx, d, asFlags(options)...)
		return text, true, err
	}
	if err != nil {
		return nil, false, err
	}
	existing, err := os.ReadFile(path)
	if err != nil || h.HasCompleteConfig(ctx, d) {
		return existing, false, err
	}
	missing := slices.DeleteFunc(options, func(o option) bool {
		return slices.ContainsFunc(present, func(e daemonconfig.Entry) bool { return e.Name == o.name && len(e.Values) > 0 })
	})
	merged, err := h.printConfig(ctx, d, append(asFlags(missing), "--config", path)...)
	if err != nil {
		return nil, false, err
	}
	return appendMissing(existing, merged, missing), true, nil
}

// appendMissing keeps the operator's text and comments. It returns merged if lines cannot be added to that text, as to JSON.
func appendMissing(existing, merged []byte, missing []option) []byte {
	text := append(slices.Clip(existing), "\n# Added when this host was set up.\n"...)
	for line := range bytes.Lines(merged) {
		if slices.ContainsFunc(missing, func(o option) bool { return bytes.HasPrefix(line, []byte(o.name+": ")) }) {
			text = append(text, line...)
		}
	}
	wanted, _ := daemonconfig.Parse("", merged)
	if got, err := daemonconfig.Parse("", text); err != nil || len(got) < len(wanted) {
		return merged
	}
	return text
}

// option is a flag of a daemon with its value.
type option struct{ name, value string }

func asFlags(options []option) []string {
	var flags []string
	for _, o := range options {
		flags = append(flags, "--"+o.name+"="+o.value)
	}
	return flags
}

func (h *Host) listOptions(d Daemon, s Settings) ([]option, error) {
	options, extra := h.listAgentOptions(s), s.AgentOptions
	if d == Controller {
		options, extra = h.listControllerOptions(s), s.ControllerOptions
	}
	options = slices.DeleteFunc(options, func(o option) bool { return o.value == "" })
	for _, text := range extra {
		name, value, hasValue := strings.Cut(text, "=")
		name = daemonconfig.NormalizeName(name)
		switch {
		case !hasValue || name == "":
			return nil, fmt.Errorf("--%s-option %q is not NAME=VALUE; `%s --help` lists the names", d, text, d.Program())
		case slices.Contains([]string{"name", "config", "bootstrap", "nodes", "login", "version", "help", "h"}, name):
			return nil, fmt.Errorf("--%s-option cannot set %s", d, name)
		}
		options = append(options, option{name, value})
	}
	return options, nil
}

func (h *Host) listControllerOptions(s Settings) []option {
	return []option{
		{"dir", h.Layout.ControllerDir()},
		{"name", s.Name},
		{"listen", s.listenAt(s.APIPort)},
		{"advertise", s.advertiseAt(s.APIPort)},
		{"raft", s.listenAt(s.RaftPort)},
		{"raft-advertise", s.advertiseAt(s.RaftPort)},
		{"join", strings.Join(s.Controllers, ",")},
	}
}

func (h *Host) listAgentOptions(s Settings) []option {
	controllers := s.Controllers
	if own, err := h.ReadConfig(Controller); err == nil && own.Listen != "" {
		controllers = append([]string{own.LocalAddress()}, controllers...)
	} else if len(controllers) == 0 {
		controllers = []string{Config{Listen: s.listenAt(s.APIPort)}.LocalAddress()}
	}
	options := []option{
		{"dir", h.Layout.AgentDir()},
		{"name", s.Name},
		{"socket", h.Layout.AgentSocket()},
		{"controllers", strings.Join(controllers, ",")},
		{"listen", s.listenAt(s.AgentPort)},
		{"advertise", s.advertiseAt(s.AgentPort)},
		{"keeper-port", strconv.Itoa(int(s.KeeperPort))},
	}
	if s.Login {
		options = append(options, option{"login", "true"})
	}
	return options
}

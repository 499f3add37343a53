package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hpc/muster/ops/host/hostlayout"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc"
)

// release is a set of programs.
type release struct{ bin, version string }

func readRelease(bin string) (release, error) {
	output, err := exec.Command(filepath.Join(bin, "muster-controller"), "version").Output()
	if err != nil {
		return release{}, fmt.Errorf("read the version of %s: %w", bin, err)
	}
	_, version, _ := strings.Cut(strings.TrimSpace(string(output)), " ")
	return release{bin, version}, nil
}

// manualInstallation is the only daemon of a host that the previous release has set up.
type manualInstallation struct {
	daemon Unit
	flags  string
	// programs is the directory of the installed release.
	programs string
}

// IsInstalledByHand reports whether the host has never joined with a token.
func (h *Host) IsInstalledByHand() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.byHand != nil
}

// upgradeProgram is the site's command for `muster cluster upgrade`.
func (b *Testbed) upgradeProgram() string { return filepath.Join(b.Dir, "upgrade-host") }

// installRelease founds the cluster with the previous release, as a site does without `muster init`: certificates are
// made by hand, and daemons get flags.
func (b *Testbed) installRelease(ctx context.Context, bin string) error {
	copied := filepath.Join(b.Dir, "bin-previous")
	if err := copyPrograms(bin, copied); err != nil {
		return err
	}
	var previousErr, currentErr error
	b.previous, previousErr = readRelease(copied)
	b.current, currentErr = readRelease(b.Bin)
	ca, caErr := pki.NewCA("chaos")
	programErr := writeRequestProgram(b.upgradeProgram(), `"$MUSTER_UPGRADE_NAME" "$MUSTER_UPGRADE_VERSION"`)
	if err := errors.Join(previousErr, currentErr, caErr, programErr); err != nil {
		return err
	}
	if b.previous.version == b.current.version {
		return fmt.Errorf("both releases have the version %s", b.current.version)
	}
	if err := b.saveKeys(ctx, ca); err != nil {
		return err
	}
	for _, name := range slices.Concat(Controllers, Nodes, []string{Admin}) {
		if err := b.Host(name).installByHand(ctx, ca); err != nil {
			return err
		}
	}
	_, err := b.Host(Admin).Insist(ctx, fmt.Sprintf("test $(sinfo -h -N -t idle | wc -l) = %d", len(Nodes)))
	if err != nil {
		return err
	}
	return b.AwaitControllers(ctx)
}

// saveKeys keeps the CA's key and a recovery key for Finalize.
func (b *Testbed) saveKeys(ctx context.Context, ca *pki.CA) error {
	caKey, err := ca.KeyPEM()
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(b.Shared, "ca-key.pem"), caKey, 0o600); err != nil {
		return err
	}
	b.RecoveryKey, err = b.Host(Admin).Run(ctx, "umask 077; muster backup key generate > recovery.key && grep -o 'AGE-SECRET-KEY-1.*' recovery.key")
	return err
}

func (h *Host) installByHand(ctx context.Context, ca *pki.CA) error {
	b, layout := h.bed, h.host.Layout
	var addresses []string
	for _, name := range Controllers {
		addresses = append(addresses, fmt.Sprintf("%s:%d", b.Host(name).Address, hostlayout.APIPort))
	}
	controllers := strings.Join(addresses, ",")

	daemon, role, dir := Agent, rpc.RoleNode, layout.AgentDir()
	programs, flags := b.previous.bin, ""
	switch {
	case h.Name == Admin:
		programs = b.current.bin
		flags = fmt.Sprintf("--login --controllers %s --socket %s", controllers, layout.AgentSocket())
	case slices.Contains(Nodes, h.Name):
		flags = fmt.Sprintf("--controllers %s --listen %s:%d --cpus 4 --memory 8G", controllers, h.Address, hostlayout.AgentPort)
	default:
		daemon, role, dir = Controller, rpc.RoleController, layout.ControllerDir()
		entry := "--join " + controllers
		if h.Name == Controllers[0] {
			entry = "--bootstrap cluster.json"
		}
		flags = fmt.Sprintf("--listen %s:%d --raft %[1]s:%[3]d %s", h.Address, hostlayout.APIPort, hostlayout.RaftPort, entry)
	}
	h.byHand = &manualInstallation{daemon: daemon, flags: fmt.Sprintf("--dir %s --name %s %s", dir, h.Name, flags), programs: programs}

	identity, err := ca.Issue(h.Name, role)
	if err != nil {
		return err
	}
	issued := filepath.Join(b.Dir, "issued", h.Name)
	if err := identity.Save(issued); err != nil {
		return err
	}
	const script = "mkdir -p %s %s %s && cp -R %s %[1]s/tls && sync --file-system %[1]s"
	if _, err := h.Run(ctx, fmt.Sprintf(script, dir, layout.LogDir(), layout.RunDir(), issued)); err != nil {
		return err
	}
	return h.startIfDown(ctx, daemon)
}

// switchRelease installs a version on a host and stops its daemon, which keepRunning then starts.
func (b *Testbed) switchRelease(arguments []string) error {
	host, target := b.Host(arguments[0]), b.current
	if arguments[1] == b.previous.version {
		target = b.previous
	}
	b.Logf("installing %s on %s", target.version, host.Name)
	host.mu.Lock()
	defer host.mu.Unlock()
	host.byHand.programs = target.bin
	if err := host.Signal(host.byHand.daemon, syscall.SIGTERM); !errors.Is(err, ErrNotRunning) {
		return err
	}
	return nil
}

// Upgrade brings all members to the programs under test, as docs/operator/upgrades.md says.
func (b *Testbed) Upgrade(ctx context.Context) error { return b.roll(ctx, "run", b.current) }

// RollBack brings all members to the previous release.
func (b *Testbed) RollBack(ctx context.Context) error { return b.roll(ctx, "rollback", b.previous) }

// roll repeats the command, which stops at a member that a fault has hit and skips nodes that are down. The wait is above the
// minute that a controller of the previous release can take to announce its version.
func (b *Testbed) roll(ctx context.Context, verb string, target release) error {
	const script = `muster cluster upgrade %s --to %s --command %s --settle 1s --wait 90s && test "$(sinfo -h -N -o %%v | sort -u)" = %[2]s`
	_, err := b.Host(Admin).Insist(ctx, fmt.Sprintf(script, verb, target.version, b.upgradeProgram()))
	return err
}

// Finalize raises the feature level, and gives the cluster the keys that `muster init` would have made.
func (b *Testbed) Finalize(ctx context.Context) error {
	for _, line := range []string{
		"muster cluster upgrade finalize", "muster certs import-key ca-key.pem", "muster backup key set --key-file recovery.key",
		// Until then, the replacement of one controller could erase the only copy in the cluster.
		fmt.Sprintf("muster certs | grep -F 'key on %s'", notation.Fold(Controllers)),
	} {
		if _, err := b.Host(Admin).Insist(ctx, line); err != nil {
			return err
		}
	}
	return nil
}

package container

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/deploy/slurmnames"
)

// sessionFD is the socket to "muster-container run" that the runtime passes on to the container's process.
const sessionFD = 3

// initOrder is the argument of Init.
type initOrder struct {
	// UID and GID are the user's in the container.
	UID int `json:"uid"`
	GID int `json:"gid"`
	// HasAllIDs gives the tasks all ids of the runtime's namespace.
	HasAllIDs bool `json:"has_all_ids,omitempty"`
	// CloneFlags are the namespaces that the tasks do not share with the node, besides the user and mount namespaces.
	CloneFlags uintptr `json:"clone_flags"`
	// ReadOnly is not left to the runtime: crun before 1.26 applies it before the CDI hooks, which write into the root.
	ReadOnly bool `json:"read_only"`
}

// Init is the process that the runtime starts in the container. It starts Hold in the namespaces of the tasks.
func Init(args []string) error {
	var order initOrder
	if err := decodeOrder(args, &order); err != nil {
		return err
	}
	if err := linkSlurmCommands(); err != nil {
		return fmt.Errorf("linking the Slurm commands: %w", err)
	}
	if order.ReadOnly { // before the tasks' namespaces exist, which lock the flag
		if err := unix.MountSetattr(unix.AT_FDCWD, "/", 0, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}); err != nil {
			return fmt.Errorf("making the container's root read-only: %w", err)
		}
	}
	hasOwnNetwork := order.CloneFlags&unix.CLONE_NEWNET != 0
	cmd := exec.Command(programPath, HoldCommand, strconv.FormatBool(hasOwnNetwork))
	cmd.Stderr = os.Stderr
	cmd.ExtraFiles = []*os.File{os.NewFile(sessionFD, "session")}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNS | order.CloneFlags,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: order.UID, HostID: 0, Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: order.GID, HostID: 0, Size: 1}},
		AmbientCaps: []uintptr{unix.CAP_NET_ADMIN},
	}
	if order.HasAllIDs {
		if err := mapAllIDs(cmd.SysProcAttr); err != nil {
			return err
		}
	}
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("creating the namespaces of the tasks: %w", err)
	}
	return nil
}

func linkSlurmCommands() error {
	if _, err := os.Stat(filepath.Join(commandsDir, slurmProgram)); err != nil {
		return nil // The node has none.
	}
	for _, name := range slurmnames.List() {
		target := slurmProgram
		if name == "srun" {
			target = srunProgram
		}
		if err := os.Symlink(target, filepath.Join(commandsDir, name)); err != nil {
			return err
		}
	}
	return nil
}

// Hold reports its process id and waits until its namespaces have been opened. Its argument says whether its network is new.
func Hold(args []string) error {
	var hasOwnNetwork bool
	if err := decodeOrder(args, &hasOwnNetwork); err != nil {
		return err
	}
	if hasOwnNetwork {
		if err := enableLoopback(); err != nil {
			return fmt.Errorf("enabling the container's loopback interface: %w", err)
		}
	}
	session := os.NewFile(sessionFD, "session")
	if _, err := fmt.Fprintln(session, os.Getpid()); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, session)
	return err
}

func enableLoopback() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_UP | unix.IFF_LOOPBACK | unix.IFF_RUNNING)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request)
}

// errInternalCommand answers a person who types one of the subcommands that only muster-container itself starts.
var errInternalCommand = errors.New("this subcommand is internal; use srun --container-image")

func decodeOrder[T initOrder | mountOrder | bool](args []string, order *T) error {
	if len(args) != 1 || json.Unmarshal([]byte(args[0]), order) != nil {
		return errInternalCommand
	}
	return nil
}

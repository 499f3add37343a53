package inventory

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/gofrs/flock"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/node/run/container/named"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// Container is a named container, in the form that --json prints.
type Container struct {
	Node string `json:"node"`
	Name string `json:"name"`
	// Scope is "job" if it ends with the job, and otherwise "global".
	Scope    string    `json:"scope"`
	Running  bool      `json:"running"`
	LastUsed time.Time `json:"last_used"`
	Image    string    `json:"image"`
	// parent is the directory that has it.
	parent string
}

// NodeName is the node of the task in which the command runs.
func NodeName() string { return cmp.Or(os.Getenv("SLURMD_NODENAME"), "this node") }

// List returns the caller's containers on this node: those that outlast jobs, then those of the enclosing job.
// socket is the path of the agent's socket, which is in its directory.
func List(socket string) ([]Container, error) {
	in := recovery.Find(os.Getenv)
	if in.Attempt == 0 || socket == "" {
		return nil, errors.New("named containers are on the nodes; run this command there, as in `srun -w NODE muster containers list`")
	}
	agentDir := filepath.Dir(socket)
	var mount unix.Statfs_t
	if unix.Statfs(agentDir, &mount) == nil && mount.Flags&unix.ST_RDONLY != 0 {
		return nil, fmt.Errorf("%s is read-only, as it is in a container; run this command with `srun --no-container`", agentDir)
	}
	ofUsers, ofJobs := named.Roots(agentDir)
	lasting, err := readContainers(filepath.Join(ofUsers, strconv.Itoa(os.Getuid())), "global")
	if err != nil {
		return nil, err
	}
	ofJob, err := readContainers(named.JobDir(ofJobs, in.Job, in.Fence), "job")
	return append(lasting, ofJob...), err
}

func readContainers(parent, scope string) ([]Container, error) {
	entries, err := os.ReadDir(parent)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the named containers: %w", err)
	}
	found := []Container{}
	for _, entry := range entries {
		info, err := entry.Info()
		if isRemoved := err != nil || strings.HasPrefix(entry.Name(), "."); isRemoved {
			continue
		}
		dir := filepath.Join(parent, entry.Name())
		found = append(found, Container{
			Node: NodeName(), Name: entry.Name(), Scope: scope, Running: isInUse(dir), LastUsed: info.ModTime(), Image: readReference(dir), parent: parent,
		})
	}
	return found, nil
}

// isInUse reports whether a step holds its shared lock on a container's directory.
func isInUse(dir string) bool {
	lock := flock.New(dir, flock.SetFlag(os.O_RDONLY))
	defer lock.Close()
	isFree, err := lock.TryLock()
	return err == nil && !isFree
}

// readReference returns the name of a container's image; empty while the container is being created.
func readReference(dir string) string {
	image := new(supervisorv1.ContainerImage)
	record, err := os.ReadFile(filepath.Join(dir, named.ImageFile))
	if err != nil || proto.Unmarshal(record, image) != nil {
		return ""
	}
	return image.GetReference()
}

// Remove deletes a container with its changes. If a step has begun to use it since the listing, it stays.
func (c Container) Remove() error {
	inUse := fmt.Errorf("the container %s is running on %s; end its steps first", c.Name, c.Node)
	if c.Running {
		return inUse
	}
	opened, err := named.Open(c.parent, c.Name)
	if err != nil {
		return err
	}
	if err := opened.Discard(); err != nil {
		return fmt.Errorf("remove the container %s: %w", c.Name, err)
	}
	if _, err := os.Lstat(opened.Dir); err == nil {
		return inUse
	}
	return nil
}

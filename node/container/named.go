package container

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/run/container/named"
	"github.com/muster-hpc/muster/ops/host/filelock"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// holderPrefix and a process id name the instance of a step that uses the container. The file is locked while that process lives.
const holderPrefix = "holder."

// closerFunc adapts a function to io.Closer.
type closerFunc func() error

func (f closerFunc) Close() error { return f() }

// openNamed creates, starts or joins the container of --container-name.
func (s *session) openNamed() (*instance, error) {
	c, err := named.Open(s.plan.GetNamedDir(), s.options.GetName())
	if err != nil {
		return nil, err
	}
	defer c.EndSetup()
	s.held = append(s.held, closerFunc(func() error {
		if readImageRecord(c.Dir) == nil {
			return c.Discard()
		}
		c.Close()
		return nil
	}))

	name, mode := s.options.GetName(), s.options.GetNameMode()
	image := readImageRecord(c.Dir)
	if image != nil && mode == apiv1.ContainerNameMode_CONTAINER_NAME_MODE_CREATE {
		return nil, fmt.Errorf("the container %s exists already on this node; remove it with `srun muster containers remove %[1]s`, "+
			"choose another name, or leave out :create", name)
	}
	running := s.joinRunning(c.Dir)
	if running == nil && mode == apiv1.ContainerNameMode_CONTAINER_NAME_MODE_EXEC {
		return nil, fmt.Errorf("the container %s is not running on this node; start it with another step, or leave out :exec", name)
	}
	if image == nil {
		return s.createNamed(c.Dir)
	}
	if err := s.holdImage(image); err != nil {
		if running != nil || s.plan.GetImage() == nil {
			return nil, fmt.Errorf("the container %s has lost its image: %w; create it again with --container-image", name, err)
		}
		s.warnf("the container %s is created again, without its changes: %v", name, err)
		return s.createNamed(c.Dir)
	}
	if asked := s.plan.GetImage(); asked != nil && asked.GetRoot() != image.GetRoot() {
		s.warnf("the container %s exists already and keeps the image from which it was created (%s); to run %s, choose another name or "+
			"remove it with `srun muster containers remove %[1]s`", name, image.GetReference(), asked.GetReference())
	}

	kept := layer{dir: c.Dir, lower: []string{image.GetRoot()}}
	switch {
	case running == nil:
		if running, err = s.start(image, kept); err != nil {
			return nil, err
		}
	case mode == apiv1.ContainerNameMode_CONTAINER_NAME_MODE_NO_EXEC:
		// Two overlays must not write to one layer.
		return s.start(image, layer{dir: s.dir, lower: []string{kept.upper(), image.GetRoot()}})
	case len(s.options.GetMounts()) > 0:
		s.warnf("--container-mounts is ignored, because the container %s is running already", name)
	}
	return running, s.publish(c.Dir, running)
}

func (s *session) createNamed(dir string) (*instance, error) {
	image := s.plan.GetImage()
	if image == nil {
		return nil, fmt.Errorf("there is no container %s on this node; create it with --container-image", s.options.GetName())
	}
	if err := errors.Join(named.RemoveTree(dir, named.ImageFile), named.RemoveTree(dir, upperDir), s.holdImage(image)); err != nil {
		return nil, err
	}
	running, err := s.start(image, layer{dir: dir, lower: []string{image.GetRoot()}, isNew: true})
	if err != nil {
		return nil, err
	}
	record, err := proto.Marshal(image)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(dir, named.ImageFile), record, 0o600); err != nil {
		return nil, fmt.Errorf("recording the container %s: %w", s.options.GetName(), err)
	}
	if err := named.Trim(s.plan.GetNamedDir()); err != nil {
		s.warnf("your oldest named containers on this node were not removed: %v", err)
	}
	return running, s.publish(dir, running)
}

// readImageRecord returns nil if the container was never created, or if a crash cut its record short.
func readImageRecord(dir string) *supervisorv1.ContainerImage {
	image := new(supervisorv1.ContainerImage)
	data, err := os.ReadFile(filepath.Join(dir, named.ImageFile))
	if err != nil || proto.Unmarshal(data, image) != nil || image.GetRoot() == "" {
		return nil
	}
	return image
}

// holdImage keeps the node's cache from evicting an image, which a named container may use after the job that fetched it has ended.
func (s *session) holdImage(image *supervisorv1.ContainerImage) error {
	root, err := os.Open(image.GetRoot())
	if err != nil {
		return fmt.Errorf("the image %s is not available on this node: %w", image.GetReference(), err)
	}
	s.held = append(s.held, root)
	// Other errors mean a file system without locks, which holds no cache.
	if err := filelock.Lock(root, unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("the image %s is being removed from this node's cache", image.GetReference())
	}
	return nil
}

// publish lets other steps join a container for as long as this process lives.
func (s *session) publish(dir string, running *instance) error {
	file, err := os.Create(filepath.Join(dir, holderPrefix+strconv.Itoa(os.Getpid())))
	if err == nil {
		// First in the list: the lock must go before the namespaces do.
		s.held = append([]io.Closer{file}, s.held...)
		err = errors.Join(filelock.Lock(file, unix.LOCK_EX), json.NewEncoder(file).Encode(running))
	}
	if err != nil {
		return fmt.Errorf("recording that the container %s runs: %w", s.options.GetName(), err)
	}
	return nil
}

// joinRunning holds the namespaces of a running container, or returns nil. It removes the records of steps that have ended.
func (s *session) joinRunning(dir string) *instance {
	entries, _ := os.ReadDir(dir) // The directory has just been locked.
	for _, entry := range entries {
		if isHolder, _ := filepath.Match(holderPrefix+"*", entry.Name()); !isHolder {
			continue
		}
		if running := s.joinHolder(filepath.Join(dir, entry.Name())); running != nil {
			return running
		}
	}
	return nil
}

func (s *session) joinHolder(path string) *instance {
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer file.Close()
	isAlive := func() bool { return filelock.Lock(file, unix.LOCK_SH|unix.LOCK_NB) != nil }
	if !isAlive() {
		_ = os.Remove(path) // The next step tries again.
		return nil
	}
	running := new(instance)
	// The second look proves that the descriptors were still the holder's.
	if json.NewDecoder(file).Decode(running) != nil || s.holdNamespaces(running) != nil || !isAlive() {
		return nil
	}
	return running
}

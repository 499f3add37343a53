package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

const (
	childVerb     = "muster-checkpoint-store"
	childVariable = "MUSTER_CHECKPOINT_STORE"
	// killWait is how long a killed child may take to end before it is left alone.
	killWait = time.Second
	// maxAnswer bounds what is read of a child's answer, in bytes.
	maxAnswer = 64 << 20
)

var installed atomic.Bool

// stuck are children that did not end when they were killed, because the kernel waits for a file system: by the directory.
var stuck = struct {
	sync.Mutex
	since map[string]time.Time
}{since: map[string]time.Time{}}

// run lets a child carry out an order, as the request's user.
func (r *Request) run(ctx context.Context, o order, limit time.Duration) (*answer, error) {
	if !installed.Load() {
		return &answer{}, errors.New("checkpoint/store: the program must call store.Main first in main")
	}
	where := o.where()
	if since, ok := stuckSince(where); ok {
		return &answer{}, fmt.Errorf("%s: the file system has not responded since %s", where, since.Format(time.DateTime))
	}
	if r.Limit > 0 {
		limit = r.Limit
	}
	o.Limit, o.ClockOffset = limit, clustertime.Offset()
	ctx, cancel := WithPatience(ctx, limit)
	defer cancel()
	c, err := r.start(ctx, o)
	if err != nil {
		return &answer{}, fmt.Errorf("scan %s: %w", where, err)
	}
	ended := make(chan error, 1)
	go func() { ended <- c.wait() }()
	select {
	case err = <-ended:
	case <-ctx.Done():
		_ = c.cmd.Process.Kill()
		select {
		case <-ended:
		case <-time.After(killWait):
			abandon(where, ended)
		}
		return &answer{}, fmt.Errorf("%s: %w", where, context.Cause(ctx))
	}
	if err != nil {
		return &answer{}, fmt.Errorf("scan %s: %w", where, err)
	}
	return c.read(where)
}

// abandon remembers a child that can't be ended until it does end.
func abandon(where string, ended <-chan error) {
	stuck.Lock()
	defer stuck.Unlock()
	stuck.since[where] = time.Now()
	go func() {
		<-ended
		stuck.Lock()
		defer stuck.Unlock()
		delete(stuck.since, where)
	}()
}

func stuckSince(where string) (time.Time, bool) {
	stuck.Lock()
	defer stuck.Unlock()
	since, ok := stuck.since[where]
	return since, ok
}

// child is a process that looks at files.
type child struct {
	cmd      *exec.Cmd
	out, err subprocess.Head
	alive    io.Closer // the child ends when this is closed
}

// start starts this program again, as the user if the caller is root.
func (r *Request) start(ctx context.Context, o order) (*child, error) {
	c := &child{cmd: exec.Command("/proc/self/exe", childVerb)}
	c.out.Limit, c.err.Limit = maxAnswer, 4096
	c.cmd.Env, c.cmd.Dir = []string{childVariable + "=1", "GOTRACEBACK=none"}, "/"
	c.cmd.Stdout, c.cmd.Stderr = renewingWriter{&c.out, ctx}, &c.err
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // a signal to the caller's group is not meant for it
	if os.Geteuid() == 0 {
		c.cmd.SysProcAttr.Credential = &syscall.Credential{Uid: r.UID, Gid: r.GID, Groups: r.Groups}
	} else if int(r.UID) != os.Geteuid() {
		return nil, fmt.Errorf("only root can scan as user %d", r.UID)
	}
	in, err := c.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := c.cmd.Start(); err != nil {
		return nil, err
	}
	c.alive = in
	if err := json.NewEncoder(in).Encode(o); err != nil {
		_ = c.cmd.Process.Kill()
		return nil, errors.Join(err, c.wait())
	}
	return c, nil
}

// wait returns when the child has ended and its output is read.
func (c *child) wait() error {
	err := c.cmd.Wait()
	_ = c.alive.Close()
	if err != nil && len(c.err.Bytes()) > 0 {
		line, _, _ := strings.Cut(strings.TrimSpace(c.err.String()), "\n")
		return fmt.Errorf("%w: %s", err, line)
	}
	return err
}

func (c *child) read(where string) (*answer, error) {
	var a answer
	if err := json.Unmarshal(c.out.Bytes(), &a); err != nil {
		return &a, fmt.Errorf("scan %s: truncated response: %w", where, err)
	}
	if a.Error != "" {
		return &a, errors.New(a.Error)
	}
	return &a, nil
}

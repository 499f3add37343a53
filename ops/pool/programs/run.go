package programs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/proto/textfmt"
)

const (
	// The end of a program's output is logged, and its last line, where errors are, goes into the failure message.
	maxLoggedBytes = 8 << 10
	maxQuotedBytes = 250
	// leftoverAge is when the files of a program whose controller died are removed. Its tokens have long ended by then.
	leftoverAge = 24 * time.Hour
)

// joinToken matches a token in a program's output, as `set -x` leaves it there.
var joinToken = regexp.MustCompile(`muster1\.[a-z]+\.[A-Za-z0-9_-]+`)

// invocation is one run of a program.
type invocation struct {
	// role is the program's key in the configuration.
	role, program string
	// nodes is a host list.
	nodes     string
	variables []string
	files     []inputFile
}

// inputFile exists while the program runs, and variable has its path.
type inputFile struct {
	variable, name string
	content        []byte
}

// run runs a program and kills its process group at ctx's deadline. If ctx is cancelled, run returns and the program goes on.
func (p *Provider) run(ctx context.Context, call invocation) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	dir, err := p.makeCallDir()
	if err != nil {
		return fmt.Errorf("prepare the files of the %s program: %w", call.role, err)
	}
	lifetime, endLifetime := keepOnlyDeadline(ctx)
	ended := make(chan error, 1)
	// This goroutine belongs to the program, which may outlive the call. It ends by the deadline.
	go func() {
		defer endLifetime()
		err := p.runIn(lifetime, dir, call)
		if removeErr := os.RemoveAll(dir); removeErr != nil {
			p.Log.Warn("cannot remove the files of a pool's program", "error", removeErr)
		}
		ended <- err
	}()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return <-ended
	}
	return ctx.Err()
}

func keepOnlyDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), deadline)
	}
	return context.WithCancel(context.WithoutCancel(ctx))
}

func (p *Provider) makeCallDir() (string, error) {
	parent, err := filepath.Abs(p.Dir)
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return "", err
	}
	entries, _ := os.ReadDir(parent) // The next call tries again.
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > leftoverAge {
			_ = os.RemoveAll(filepath.Join(parent, entry.Name()))
		}
	}
	return os.MkdirTemp(parent, p.Pool.GetName()+"-")
}

func (p *Provider) runIn(ctx context.Context, dir string, call invocation) error {
	environment := append(p.environment(), call.variables...)
	for _, file := range call.files {
		path := filepath.Join(dir, file.name)
		if err := os.WriteFile(path, file.content, 0o600); err != nil {
			return fmt.Errorf("write %s for the %s program: %w", file.variable, call.role, err)
		}
		environment = append(environment, file.variable+"="+path)
	}
	// A pipe would end the program with SIGPIPE when the controller dies.
	output, err := os.OpenFile(filepath.Join(dir, "output"), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("create the output file of the %s program: %w", call.role, err)
	}
	defer output.Close()

	command := exec.CommandContext(ctx, call.program, call.nodes)
	command.Dir, command.Env = "/", environment
	command.Stdout, command.Stderr = output, output
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGKILL) }
	began := time.Now()
	if err := command.Start(); err != nil {
		return fmt.Errorf("cannot run the %s program, which every controller needs: %w", call.role, err)
	}
	err = command.Wait()
	took, text := time.Since(began), readTail(output)
	p.Log.Info("a pool's program ended", "pool", p.Pool.GetName(), "program", call.program, "nodes", call.nodes,
		"status", command.ProcessState.String(), "took", took, "output", text)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("the %s program %s was killed after %v%s", call.role, call.program, took.Round(time.Second), quoteLastLine(text))
	}
	return fmt.Errorf("the %s program %s failed (%w)%s", call.role, call.program, err, quoteLastLine(text))
}

// environment is the controller's, where a site puts the credentials of its cloud, without what describes the controller itself.
func (p *Provider) environment() []string {
	inherited := slices.DeleteFunc(os.Environ(), func(entry string) bool {
		return strings.HasPrefix(entry, "SLURM_") || strings.HasPrefix(entry, "NOTIFY_SOCKET=")
	})
	path := slices.Concat(p.Path, filepath.SplitList(os.Getenv("PATH")), []string{subprocess.SystemPath})
	path = slices.DeleteFunc(path, func(dir string) bool { return !filepath.IsAbs(dir) })
	return append(inherited, "PATH="+strings.Join(path, ":"), "SLURM_CLUSTER_NAME="+p.ClusterName, "MUSTER_POOL="+p.Pool.GetName())
}

// readTail returns the end of a program's output, without join tokens.
func readTail(output *os.File) string {
	info, err := output.Stat()
	if err != nil {
		return ""
	}
	offset := max(info.Size()-maxLoggedBytes, 0)
	tail, _ := io.ReadAll(io.NewSectionReader(output, offset, maxLoggedBytes)) // What could be read is still of use.
	text := string(tail)
	if offset > 0 { // The first word may be the end of a token.
		text = text[max(strings.IndexAny(text, " \n"), 0):]
	}
	return strings.TrimSpace(joinToken.ReplaceAllString(text, "[join token]"))
}

func quoteLastLine(text string) string {
	line := text[strings.LastIndexByte(text, '\n')+1:]
	if line == "" {
		return ""
	}
	return ": " + textfmt.Truncate(line, maxQuotedBytes, "")
}

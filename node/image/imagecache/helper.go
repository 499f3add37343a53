package imagecache

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/muster-hpc/muster/node/image/imagespec"
)

const (
	// maxEventBytes bounds an image's configuration, which goes into the plan of every step.
	maxEventBytes = 1 << 20
	// maxMessageRunes bounds a failure's message, which goes into the replicated state.
	maxMessageRunes = 800
	// exitTimeout bounds the wait for a killed process, which a hung file system can hold.
	exitTimeout = 10 * time.Second
)

var (
	errBadAnswer = imagespec.Failf(imagespec.CauseOther, "muster-container gave an answer that the agent does not understand; install the same version of both")
	errNoAnswer  = imagespec.Failf(imagespec.CauseOther, "muster-container ended without an answer")
)

// inheritedVariables are the agent's settings that a job's environment may override.
var inheritedVariables = []string{"PATH", "HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "NO_PROXY", "no_proxy", "ENROOT_CONFIG_PATH"}

// helperCall is one run of muster-container. Only a fetch into the cache has the last three fields.
type helperCall struct {
	verb        string
	request     Request
	destination string
	observe     func(*imagespec.Progress)
	reserve     func(total int64) (granted int64, err error)
}

// runHelper returns the last event of muster-container. The process and its group have been killed when it returns.
func (c *Cache) runHelper(ctx context.Context, call helperCall) (imagespec.Event, error) {
	command := c.newCommand(call)
	input, err := command.StdinPipe()
	if err != nil {
		return imagespec.Event{}, err
	}
	output, err := command.StdoutPipe()
	if err != nil {
		return imagespec.Event{}, err
	}
	if err := command.Start(); err != nil {
		return imagespec.Event{}, fmt.Errorf("cannot run muster-container: %w; ask an administrator to install it beside muster-agent", err)
	}
	stopInterrupting := context.AfterFunc(ctx, func() {
		input.Close()
		output.Close()
	})
	defer stopInterrupting()

	result, err := c.converse(call, command.Process.Pid, input, output)
	exit := killGroup(command)
	switch {
	case err != nil && ctx.Err() != nil:
		return imagespec.Event{}, ctx.Err()
	case errors.Is(err, errNoAnswer):
		return imagespec.Event{}, fmt.Errorf("%w (%v); check the job's memory limit", err, exit)
	default:
		return result, err
	}
}

// newCommand discards standard error, where a user's credential helper may print a secret.
func (c *Cache) newCommand(call helperCall) *exec.Cmd {
	command := exec.Command(c.options.Program, call.verb)
	command.Dir = "/"
	command.Env = []string{}
	for _, name := range inheritedVariables {
		if value, ok := os.LookupEnv(name); ok {
			command.Env = append(command.Env, name+"="+value)
		}
	}
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if user := call.request.User; os.Geteuid() == 0 {
		command.SysProcAttr.Credential = &syscall.Credential{Uid: user.UID, Gid: user.GID, Groups: user.Groups}
	}
	return command
}

func killGroup(command *exec.Cmd) error {
	// The process is not reaped yet, so its id still names its group.
	_ = syscall.Kill(-command.Process.Pid, syscall.SIGKILL)
	exited := make(chan error, 1)
	go func() { exited <- command.Wait() }() // left behind only with a file system that does not answer
	select {
	case err := <-exited:
		return err
	case <-time.After(exitTimeout):
		return errors.New("it does not exit")
	}
}

func (c *Cache) converse(call helperCall, pid int, input io.Writer, output io.Reader) (imagespec.Event, error) {
	request := call.request
	if request.Started != nil {
		if err := request.Started(pid); err != nil {
			return imagespec.Event{}, err
		}
	}
	// A failed write shows as the end of the output.
	messages := json.NewEncoder(input)
	_ = messages.Encode(imagespec.Request{
		Reference: request.Reference, WorkDir: request.WorkDir, Env: request.Env, Registries: request.Registries,
		DigestDir: filepath.Join(c.userDir(request.User.UID), digestsName), Digest: request.Digest, Destination: call.destination,
	})
	lines := bufio.NewScanner(output)
	lines.Buffer(nil, maxEventBytes)
	for lines.Scan() {
		var event imagespec.Event
		if json.Unmarshal(lines.Bytes(), &event) != nil {
			return imagespec.Event{}, errBadAnswer
		}
		switch {
		case event.Failure != nil:
			return imagespec.Event{}, sanitize(*event.Failure)
		case event.Resolved != nil || event.Fetched != nil:
			return event, nil
		case event.Progress != nil:
			call.reportProgress(*event.Progress)
		case event.NeedBytes > 0 && call.reserve != nil:
			granted, err := call.reserve(event.NeedBytes)
			if err != nil {
				return imagespec.Event{}, err
			}
			_ = messages.Encode(imagespec.Grant{Bytes: granted})
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return imagespec.Event{}, imagespec.Failf(imagespec.CauseInvalid, "the image's environment and entrypoint exceed %s", imagespec.FormatBytes(maxEventBytes))
	}
	return imagespec.Event{}, errNoAnswer
}

func (call helperCall) reportProgress(progress imagespec.Progress) {
	progress.Phase = imagespec.Phase(printable(string(progress.Phase), 20))
	if call.observe != nil {
		call.observe(&progress)
	}
	if call.request.Progress != nil {
		call.request.Progress(progress)
	}
}

// sanitize keeps a user from blaming the node, which would drain it.
func sanitize(failure imagespec.Failure) error {
	cause := imagespec.Cause(printable(string(failure.Cause), 20))
	if cause == imagespec.CauseNode {
		cause = imagespec.CauseOther
	}
	return &imagespec.Failure{Cause: cause, Message: printable(failure.Message, maxMessageRunes), Temporary: failure.Temporary}
}

// printable cuts a text, and replaces the characters that would act on a terminal or start a line of a log.
func printable(text string, maxRunes int) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, fmt.Sprintf("%.*s", maxRunes, text))
}

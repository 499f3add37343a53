package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// requestProgram lets a host ask the testbed for something, as it would ask a BMC or use ssh. It returns once that is done or refused.
	requestProgram = `#!/bin/sh -e
request=$(mktemp "$0.requests/XXXXXXXX")
echo %s > "$request"
mv "$request" "$request.open"
until test -e "$request.open.done"; do
	test ! -e "$request.open.refused"
	sleep 0.2
done
`
	requestPollInterval = 200 * time.Millisecond
)

// errRefused, from the handler of a request, makes the program fail.
var errRefused = errors.New("the request is refused")

// writeRequestProgram writes a program whose requests consist of the given shell words.
func writeRequestProgram(path, words string) error {
	if err := os.Mkdir(path+".requests", 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, fmt.Appendf(nil, requestProgram, words), 0o755)
}

// serveRequests handles the requests of a program, until ctx ends.
func (b *Testbed) serveRequests(ctx context.Context, program string, handle func(words []string) error) {
	for Sleep(ctx, requestPollInterval) {
		requests, _ := filepath.Glob(program + ".requests/*.open") // the pattern is valid
		for _, request := range requests {
			if err := serveRequest(request, handle); err != nil {
				b.t.Errorf("%s: %v", request, err)
				return
			}
		}
	}
}

func serveRequest(path string, handle func(words []string) error) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	err = handle(strings.Fields(string(text)))
	if errors.Is(err, errRefused) {
		return os.Rename(path, path+".refused")
	}
	if err != nil {
		return err
	}
	return os.Rename(path, path+".done")
}

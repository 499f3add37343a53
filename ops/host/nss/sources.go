package nss

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
)

// Bounds.
const (
	// queryTimeout bounds one call of getent.
	queryTimeout = 5 * time.Second
	// pauseAfterTimeout is how long getent is not called after it timed out, so that a listing of many users waits only once.
	pauseAfterTimeout = 10 * time.Second
	// maxNameBytes is LOGIN_NAME_MAX.
	maxNameBytes = 256
)

// exitNotFound is getent's exit code for a key without an entry.
const exitNotFound = 2

// database is a database of the name service, and the number of fields in its entries.
type database struct {
	name   string
	fields int
}

var (
	passwdDatabase = database{"passwd", 7}
	groupDatabase  = database{"group", 4}
)

// key selects an entry by the text of one field.
type key struct {
	field int
	text  string
}

const nameField, idField = 0, 2

func byName(name string) key { return key{nameField, name} }
func byID(id uint32) key     { return key{idField, strconv.FormatUint(uint64(id), 10)} }

func (k key) String() string {
	if k.field == nameField {
		return strconv.Quote(k.text)
	}
	return k.text
}

// safeForGetent reports whether getent would take the key for what it is: it reads whatever strtoul(3) accepts as an id.
func (k key) safeForGetent() bool {
	if k.field == idField {
		return true
	}
	isNumber := strings.Trim(k.text, "0123456789") == ""
	if isNumber || len(k.text) > maxNameBytes {
		return false
	}
	return !strings.ContainsAny(k.text[:1], "+- ") && !strings.ContainsFunc(k.text, unicode.IsControl)
}

// sources reads the local files and calls getent, without a cache.
type sources struct {
	etc string
	// getent returns the program's path; empty if the machine has none.
	getent  func() string
	now     func() time.Time
	timeout time.Duration

	mu          sync.Mutex
	pausedUntil time.Time
}

func findGetent() string {
	for _, name := range []string{"getent", "/usr/bin/getent"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// find returns the fields of an entry, and whether it is in the local file.
func (s *sources) find(db database, k key) (fields []string, local bool, err error) {
	entries, err := s.readFile(db)
	if err != nil {
		return nil, false, err
	}
	for _, fields := range entries {
		if fields[k.field] == k.text {
			return fields, true, nil
		}
	}
	if !k.safeForGetent() {
		return nil, false, ErrNotFound
	}
	out, err := s.query(db.name, k.text)
	if err != nil {
		return nil, false, err
	}
	if entries = parseEntries(db, out); len(entries) == 0 {
		return nil, false, fmt.Errorf("%w: getent %s printed no entry", ErrUnavailable, db.name)
	}
	return entries[0], false, nil
}

func (s *sources) readFile(db database) ([][]string, error) {
	data, err := os.ReadFile(filepath.Join(s.etc, db.name))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return parseEntries(db, string(data)), nil
}

// parseEntries splits lines into fields. It skips comments, short lines and NIS references ("+name").
func parseEntries(db database, text string) [][]string {
	var entries [][]string
	for line := range strings.Lines(text) {
		fields := strings.Split(strings.TrimSpace(line), ":")
		if len(fields) >= db.fields && fields[0] != "" && !strings.ContainsAny(fields[0][:1], "#+-") {
			entries = append(entries, fields)
		}
	}
	return entries
}

// localGroups returns the groups of the local file that list a user.
func (s *sources) localGroups(user string) ([]uint32, error) {
	entries, err := s.readFile(groupDatabase)
	var groups []uint32
	for _, fields := range entries {
		if !slices.Contains(strings.Split(fields[3], ","), user) {
			continue
		}
		if gid, err := parseID(fields[idField]); err == nil {
			groups = append(groups, gid)
		}
	}
	return groups, err
}

// initgroups returns a user's supplementary groups from all sources.
func (s *sources) initgroups(user string) ([]uint32, error) {
	out, err := s.query("initgroups", user)
	if err != nil {
		return nil, fmt.Errorf("%w: read the groups of %s: %v", ErrUnavailable, user, err)
	}
	var groups []uint32
	for word := range strings.FieldsSeq(strings.TrimPrefix(out, user)) { // the name may contain blanks
		gid, err := parseID(word)
		if err != nil {
			return nil, fmt.Errorf("%w: getent initgroups printed %q", ErrUnavailable, word)
		}
		groups = append(groups, gid)
	}
	return groups, nil
}

// query calls getent.
func (s *sources) query(database, key string) (string, error) {
	program := s.getent()
	switch {
	case program == "" && s.hasDirectory():
		return "", fmt.Errorf("%w: getent is not installed", ErrUnavailable)
	case program == "":
		return "", ErrNotFound
	}
	timedOut := fmt.Errorf("%w: getent did not answer within %v", ErrUnavailable, s.timeout)
	if s.isPaused() {
		return "", timedOut
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, "--", database, key)
	cmd.Dir, cmd.WaitDelay = "/", time.Second
	out, err := cmd.Output()
	switch {
	case err == nil:
		return string(out), nil
	case ctx.Err() != nil:
		s.pause()
		return "", timedOut
	case cmd.ProcessState.ExitCode() == exitNotFound:
		return "", ErrNotFound
	}
	return "", fmt.Errorf("%w: getent %s: %w", ErrUnavailable, database, err)
}

func (s *sources) isPaused() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now().Before(s.pausedUntil)
}

func (s *sources) pause() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pausedUntil = s.now().Add(pauseAfterTimeout)
}

// localSources are the NSS modules that need no network.
var localSources = []string{"files", "compat", "systemd"}

// hasDirectory reports whether nsswitch.conf names another source of users or groups than the local ones.
func (s *sources) hasDirectory() bool {
	data, err := os.ReadFile(filepath.Join(s.etc, "nsswitch.conf"))
	if err != nil {
		return false // the C library then reads the files only
	}
	for line := range strings.Lines(string(data)) {
		line, _, _ = strings.Cut(line, "#")
		name, modules, _ := strings.Cut(line, ":")
		name = strings.TrimSuffix(strings.TrimSpace(name), "_compat")
		if name != "passwd" && name != "group" && name != "initgroups" {
			continue
		}
		for module := range strings.FieldsSeq(modules) {
			isAction := strings.ContainsAny(module, "[]=")
			if !isAction && !slices.Contains(localSources, module) {
				return true
			}
		}
	}
	return false
}

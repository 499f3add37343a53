package slurmimport

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// maxIncludes bounds the files that are read, because files that include each other twice multiply.
const maxIncludes = 10_000

// field is one KEY=VALUE of an input file.
type field struct {
	key, value string
	file       string
	line       int
	// scope selects the table of reasons for a field that no converter takes.
	scope scope
	// taken is set once the field is carried over or has a note.
	taken bool
}

// statement is a line with its continuation lines. Its first field says what the line defines.
type statement []*field

func (f *field) is(key string) bool { return strings.EqualFold(f.key, key) }

// text returns the value of a field that may be nil.
func (f *field) text() string {
	if f == nil {
		return ""
	}
	return f.value
}

// find returns the last field with one of some keys, or nil.
func (s statement) find(keys ...string) *field {
	for _, f := range slices.Backward(s) {
		if slices.ContainsFunc(keys, f.is) {
			return f
		}
	}
	return nil
}

// take is find for a field that is carried over.
func (s statement) take(keys ...string) *field {
	f := s.find(keys...)
	if f != nil {
		f.taken = true
	}
	return f
}

func (s statement) setScope(scope scope) {
	for _, f := range s {
		f.scope = scope
	}
}

// logicalLine is a line without comments, joined with its continuation lines.
type logicalLine struct {
	text string
	// first is the number of the first line, and starts has the offset in text of each of the lines.
	first  int
	starts []int
}

func (l logicalLine) numberAt(offset int) int {
	after, _ := slices.BinarySearch(l.starts, offset+1)
	return l.first + after - 1
}

func logicalLines(text string) []logicalLine {
	var lines []logicalLine
	var current logicalLine
	var joined strings.Builder
	physical := strings.Split(text, "\n")
	for i, line := range physical {
		if len(current.starts) == 0 {
			current.first = i + 1
		}
		current.starts = append(current.starts, joined.Len())
		line, continues := strings.CutSuffix(strings.TrimRight(stripComment(line), " \t"), `\`)
		joined.WriteString(line)
		if continues && i+1 < len(physical) {
			continue
		}
		current.text = joined.String()
		if strings.TrimSpace(current.text) != "" {
			lines = append(lines, current)
		}
		current = logicalLine{}
		joined.Reset()
	}
	return lines
}

// stripComment cuts a line at the first "#" that is not written `\#`.
func stripComment(line string) string {
	parts := strings.Split(strings.ReplaceAll(line, "\u00a0", " "), `\#`)
	for i, part := range parts {
		if before, _, found := strings.Cut(part, "#"); found {
			return strings.Join(append(parts[:i], before), "#")
		}
	}
	return strings.Join(parts, "#")
}

var (
	includeLine = lazyregexp.New(`(?i)^\s*include\s+([^=\s].*?)\s*$`)
	keyAndEqual = lazyregexp.New(`^\s*([\w.]+)\s*=`)
	fieldValue  = lazyregexp.New(`^\s*(?:"([^"]*)"|(\S*))`)
	// nextKey follows a key whose value is empty, as in "Nodes= Default=NO".
	nextKey = lazyregexp.New(`^\s+[A-Z]\w*=`)
)

// readConf reads a file in the syntax of slurm.conf, with the files that it includes.
func (im *importer) readConf(path string, scope scope) ([]statement, error) {
	text, err := textfile.ReadFile(path)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(im.reading, func(outer os.FileInfo) bool { return os.SameFile(outer, info) }) {
		return nil, fmt.Errorf("%s includes itself", path)
	}
	im.reading = append(im.reading, info)
	defer func() { im.reading = im.reading[:len(im.reading)-1] }()
	im.files = append(im.files, path)

	var statements []statement
	for _, line := range logicalLines(text) {
		if match := includeLine.FindStringSubmatch(line.text); match != nil {
			directive := &field{key: "Include", value: strings.Trim(match[1], `"`), file: path, line: line.first}
			statements = append(statements, im.include(directive, scope)...)
		} else if s := im.parseStatement(path, line, scope); len(s) > 0 {
			statements = append(statements, s)
		}
	}
	return statements, nil
}

func (im *importer) parseStatement(path string, line logicalLine, scope scope) statement {
	var s statement
	for offset := 0; strings.TrimSpace(line.text[offset:]) != ""; {
		rest := line.text[offset:]
		at := line.numberAt(offset + len(rest) - len(strings.TrimLeft(rest, " \t")))
		key := keyAndEqual.FindStringSubmatch(rest)
		if key == nil {
			im.note(NotCarried, &field{key: strings.TrimSpace(rest), file: path, line: at}, "this text is not of the form KEY=VALUE")
			break
		}
		offset += len(key[0])
		f := &field{key: key[1], file: path, line: at, scope: scope}
		if !nextKey.MatchString(line.text[offset:]) {
			value := fieldValue.FindStringSubmatch(line.text[offset:])
			f.value = strings.TrimSpace(value[1] + value[2])
			offset += len(value[0])
		}
		if f.is("ClusterName") {
			im.clusterName = strings.ToLower(f.value)
		}
		s = append(s, f)
	}
	im.fields = append(im.fields, s...)
	return s
}

func (im *importer) include(directive *field, scope scope) []statement {
	paths, err := im.findIncluded(directive)
	if err != nil {
		im.note(NotCarried, directive, "%v", err)
	}
	var statements []statement
	for _, path := range paths {
		if len(im.files) >= maxIncludes {
			im.note(NotCarried, directive, "more than %d files are included", maxIncludes)
			break
		}
		more, err := im.readConf(path, scope)
		if err != nil {
			im.note(NotCarried, directive, "%v", err)
		}
		statements = append(statements, more...)
	}
	return statements
}

// findIncluded looks for a relative path beside the including file, then beside slurm.conf. An absolute path that does not exist
// is looked for below slurm.conf's directory, which may be a copy from another host.
func (im *importer) findIncluded(directive *field) ([]string, error) {
	pattern := directive.value
	if strings.Contains(pattern, "%c") && im.clusterName == "" {
		return nil, errors.New("%c needs a ClusterName line before it")
	}
	pattern = strings.ReplaceAll(pattern, "%c", im.clusterName)
	isAbsolute := filepath.IsAbs(pattern)
	candidates := []string{joinPattern(filepath.Dir(directive.file), pattern), joinPattern(im.directory, pattern)}
	if isAbsolute {
		candidates = []string{pattern}
		for rest := pattern; strings.Contains(rest, "/"); {
			_, rest, _ = strings.Cut(rest, "/")
			if !strings.HasPrefix(rest, "*") { // That would match slurm.conf's neighbours.
				candidates = append(candidates, joinPattern(im.directory, rest))
			}
		}
	}
	for i, candidate := range candidates {
		paths, err := filepath.Glob(candidate)
		if err != nil {
			return nil, err
		}
		if len(paths) > 0 && isAbsolute && i > 0 {
			im.note(Changed, directive, "the path does not exist on this host; %s was read instead", candidate)
		}
		if len(paths) > 0 {
			return paths, nil
		}
	}
	return nil, errors.New("no file matches, so ITS CONTENTS ARE MISSING; copy it beside slurm.conf and import again")
}

var escapeGlob = strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`)

func joinPattern(directory, pattern string) string {
	return filepath.Join(escapeGlob.Replace(directory), pattern)
}

// withDefaults returns the statements that begin with a key, each followed by the fields of the DEFAULT statements before it
// that it does not set itself.
func withDefaults(statements []statement, key string, scope scope) []statement {
	var defaults statement
	var complete []statement
	for _, s := range statements {
		if !s[0].is(key) {
			continue
		}
		s.setScope(scope)
		s[0].taken = true
		merged := slices.Clone(s)
		for _, f := range defaults {
			if s.find(spellingsOf(f.key)...) == nil {
				merged = append(merged, f)
			}
		}
		if strings.EqualFold(s[0].value, "DEFAULT") {
			defaults = merged[1:]
		} else {
			complete = append(complete, merged)
		}
	}
	return complete
}

// spellingsOf returns the keys that set the same thing.
func spellingsOf(key string) []string {
	for _, same := range [][]string{{"Feature", "Features"}, {"Shared", "OverSubscribe"}, {"DefMemPerCPU", "DefMemPerNode"}, {"MaxMemPerCPU", "MaxMemPerNode"}} {
		if slices.ContainsFunc(same, func(other string) bool { return strings.EqualFold(key, other) }) {
			return same
		}
	}
	return []string{key}
}

package slurmimport

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/textfile"
)

var (
	dumpHead = regexp.MustCompile(`^(?i)(Cluster|Parent|Account|User|QOS)\s*-\s*(?:'([^']*)'|"([^"]*)"|([^:]*))`)
	// dumpKey begins an option. Values may have colons: "gres/gpu:h100=2", "1:00:00".
	dumpKey    = regexp.MustCompile(`^\s*:\s*([A-Za-z]+)([+-]?)=`)
	dumpQuoted = regexp.MustCompile(`^(?:'([^']*)'|"([^"]*)")`)
)

// readDump reads lines such as "Account - 'lab':Fairshare=10". The first field of each statement is the kind with the name.
func (im *importer) readDump(path string) ([]statement, error) {
	text, err := textfile.ReadFile(path)
	if err != nil {
		return nil, err
	}
	im.files = append(im.files, path)
	var statements []statement
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		add := func(s statement, key, value string) statement {
			return append(s, &field{key: key, value: strings.TrimSpace(value), file: path, line: i + 1, scope: accountScope})
		}
		head := dumpHead.FindStringSubmatch(line)
		if head == nil {
			im.note(NotCarried, add(nil, line, "")[0], "this is not a Cluster, Parent, Account, User or QOS line")
			continue
		}
		s := add(nil, head[1], head[2]+head[3]+head[4])
		s[0].taken = true
		for rest := line[len(head[0]):]; strings.Trim(rest, ": ") != ""; {
			key := dumpKey.FindStringSubmatch(rest)
			if key == nil {
				im.note(NotCarried, add(nil, rest, "")[0], "this text is not of the form :KEY=VALUE")
				break
			}
			var value string
			value, rest = cutDumpValue(rest[len(key[0]):])
			s = add(s, key[1], key[2]+value)
		}
		im.fields = append(im.fields, s...)
		statements = append(statements, s)
	}
	if len(statements) == 0 {
		return nil, fmt.Errorf(`%s has no Cluster or Account line; write it with "sacctmgr dump CLUSTER file=%s"`, path, path)
	}
	return statements, nil
}

func cutDumpValue(text string) (value, rest string) {
	if quoted := dumpQuoted.FindStringSubmatch(text); quoted != nil {
		return quoted[1] + quoted[2], text[len(quoted[0]):]
	}
	for i := range len(text) {
		if text[i] != ':' {
			continue
		}
		entry := text[strings.LastIndexByte(text[:i], ',')+1 : i]
		isGresType := strings.Contains(entry, "/") && !strings.Contains(entry, "=")
		if !isGresType && dumpKey.MatchString(text[i:]) {
			return text[:i], text[i:]
		}
	}
	return strings.TrimSuffix(text, ":"), ""
}

// readQosTable reads the output of "sacctmgr -P show qos" into the statements that a dump would have.
func (im *importer) readQosTable(path string) ([]statement, error) {
	text, err := textfile.ReadFile(path)
	if err != nil {
		return nil, err
	}
	im.files = append(im.files, path)
	var header []string
	var statements []statement
	for i, line := range strings.Split(text, "\n") {
		if strings.TrimSpace(line) == "" {
			continue
		}
		cells := strings.Split(strings.TrimSpace(line), "|")
		if header == nil {
			header = cells
			if !strings.EqualFold(header[0], "Name") {
				break
			}
			continue
		}
		s := statement{{key: "QOS", value: strings.TrimSpace(cells[0]), file: path, line: i + 1, taken: true}}
		if len(cells) != len(header) {
			im.note(NotCarried, s[0], "the line has %d columns, and the header %d", len(cells), len(header))
			continue
		}
		for column, cell := range cells {
			if cell = strings.TrimSpace(cell); column > 0 && cell != "" {
				s = append(s, &field{key: header[column], value: cell, file: path, line: i + 1, scope: accountScope})
			}
		}
		im.fields = append(im.fields, s...)
		statements = append(statements, s)
	}
	if len(statements) == 0 {
		return nil, fmt.Errorf(`%s is no table that begins with "Name|"; write it with "sacctmgr -P show qos"`, path)
	}
	return statements, nil
}

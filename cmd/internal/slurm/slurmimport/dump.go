package slurmimport

import (
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/config/textfile"
	"github.com/muster-hpc/muster/cmd/internal/slurm/dumpfile"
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
		parsed, ok := dumpfile.Parse(line)
		if !ok {
			im.note(NotCarried, add(nil, line, "")[0], "this is not a Cluster, Parent, Account, User or QOS line")
			continue
		}
		s := add(nil, parsed.Kind, parsed.Name)
		s[0].taken = true
		for _, option := range parsed.Options {
			s = add(s, option.Key, option.Value)
		}
		if parsed.Unread != "" {
			im.note(NotCarried, add(nil, parsed.Unread, "")[0], "this text is not of the form :KEY=VALUE")
		}
		im.fields = append(im.fields, s...)
		statements = append(statements, s)
	}
	if len(statements) == 0 {
		return nil, fmt.Errorf(`%s has no Cluster or Account line; write it with "sacctmgr dump CLUSTER file=%s"`, path, path)
	}
	return statements, nil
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

// Package document writes the JSON of Slurm 24.11 (data_parser v0.0.42): states as lists, numbers that may be unset as
// {set, infinite, number}, and what was asked in "meta".
//
// Invariants: one dialect, named in meta.plugin.data_parser; a field is either true or the dialect's "not set".
//
// It is called by the commands of cmd/internal/slurm. It never asks the cluster.
package document

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/ops/version"
)

// Parser names the dialect.
const Parser = "v0.0.42"

// ChooseParser makes the session print the version that --json names. The error for any other word, such as "list", names them all.
func ChooseParser(s *session.Session, options *option.Set) error {
	requested, _ := options.Get("json")
	if !requested.Given {
		return nil
	}
	if s.Parser = strings.TrimPrefix(requested.Text, "data_parser/"); !slices.Contains(Versions, s.Parser) {
		return fmt.Errorf("--json=%s: the data_parser versions are %s", requested.Text, strings.Join(Versions, ", "))
	}
	return nil
}

// Pair is a member of an object.
type Pair struct {
	// Key is the name.
	Key string
	// Value is anything that encoding/json writes.
	Value any
}

// Object is a JSON object whose members keep their order.
type Object []Pair

// Number is a number that is set.
func Number(n any) Object { return Object{{"set", true}, {"infinite", false}, {"number", n}} }

// Unset is a number that is not set.
func Unset() Object { return Object{{"set", false}, {"infinite", false}, {"number", 0}} }

// Infinite is a number without bound.
func Infinite() Object { return Object{{"set", false}, {"infinite", true}, {"number", 0}} }

// Counted is a number that is not set when it is 0.
func Counted[N int | int32 | int64 | uint32 | uint64](n N) Object {
	if n == 0 {
		return Unset()
	}
	return Number(n)
}

// Moment is a time in seconds since 1970; not known is the number 0.
func Moment(t time.Time) Object {
	if t.IsZero() {
		return Number(0)
	}
	return Number(t.Unix())
}

// List makes a list that is never null.
func List(words ...string) []string {
	if words == nil {
		return []string{}
	}
	return words
}

// Receiver is a standard output that takes the body of a document instead of its text.
type Receiver interface{ Receive(body Object) }

// Print writes a document: the body's members, then meta, errors and warnings. It returns the exit code.
func Print(s *session.Session, cluster string, body Object) int {
	if receiver, ok := s.Stdout.(Receiver); ok {
		receiver.Receive(body)
		return 0
	}
	parser, api := cmp.Or(s.Parser, Parser), "slurm"
	if s.Program == "sacct" || s.Program == "sacctmgr" {
		api = "slurmdb"
	}
	release := strings.SplitN(version.Slurm+"..", ".", 4)
	document := append(body, Object{
		{"meta", Object{
			{"plugin", Object{{"type", ""}, {"name", ""}, {"data_parser", "data_parser/" + parser}, {"accounting_storage", ""}}},
			{"client", Object{{"source", s.Host}, {"user", s.UserName(s.UID)}, {"group", s.GroupName(s.GID)}}},
			{"command", append([]string{s.Program}, s.Args...)},
			{"slurm", Object{
				{"version", Object{{"major", release[0]}, {"micro", release[2]}, {"minor", release[1]}}},
				{"release", version.Slurm},
				{"cluster", cluster},
			}},
		}},
		{"errors", List()},
		{"warnings", List()},
	}...)
	err := Style{Version: parser, API: api, Indent: !strings.EqualFold(s.Get("SLURM_JSON"), "compact")}.Write(s.Stdout, document)
	if err == nil {
		_, err = fmt.Fprintln(s.Stdout)
	}
	if err != nil {
		s.Errorf("cannot write the JSON: %v", err)
		return 1
	}
	return 0
}

package document

import (
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
)

func TestCheckParserAcceptsOnlyTheSupportedParser(t *testing.T) {
	table := &option.Table{Options: []option.Option{{Long: "json", Arity: option.Optional}}}
	for _, test := range []struct {
		args      []string
		wantError string
	}{
		{args: nil},
		{args: []string{"--json"}},
		{args: []string{"--json=v0.0.42"}},
		{args: []string{"--json=data_parser/v0.0.42"}},
		{args: []string{"--json=v0.0.40"}, wantError: "--json=v0.0.40: the data_parser versions are v0.0.41, v0.0.42, v0.0.43, v0.0.44"},
	} {
		options, _, err := table.Parse(test.args)
		if err != nil {
			t.Fatal(err)
		}
		var got string
		if err := ChooseParser(&session.Session{}, options); err != nil {
			got = err.Error()
		}
		if got != test.wantError {
			t.Errorf("%q: got error %q, want %q", test.args, got, test.wantError)
		}
	}
}

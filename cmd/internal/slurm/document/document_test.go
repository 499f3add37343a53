package document

import (
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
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
		{args: []string{"--json=v0.0.40"}, wantError: "--json=v0.0.40: only v0.0.42 is supported"},
	} {
		options, _, err := table.Parse(test.args)
		if err != nil {
			t.Fatal(err)
		}
		var got string
		if err := CheckParser(options); err != nil {
			got = err.Error()
		}
		if got != test.wantError {
			t.Errorf("%q: got error %q, want %q", test.args, got, test.wantError)
		}
	}
}

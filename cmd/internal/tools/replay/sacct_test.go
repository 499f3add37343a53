package replay

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// history has two jobs that each need both nodes, a third on part of a node, and records that are no runs.
const history = `JobID|JobName|Partition|User|Submit|Eligible|Start|End|Elapsed|Timelimit|Constraints|AllocTRES
11|a|gpu|ann|2026-03-01T00:00:00|2026-03-01T00:00:00|2026-03-01T00:10:00|2026-03-02T01:10:00|1-01:00:00|2-00:00:00||billing=16,cpu=16,gres/gpu:h100=16,gres/gpu=16,mem=62.50G,node=2
11.batch|batch|||2026-03-01T00:10:00|2026-03-01T00:10:00|2026-03-01T00:10:00|2026-03-02T01:10:00|1-01:00:00|||cpu=8,node=1
12_1|b|gpu|bob|2026-02-27T00:00:00|2026-03-01T01:00:00|2026-03-02T03:00:00|2026-03-02T04:00:00|01:00:00|Partition_Limit||cpu=2,gres/gpu=16,mem=2G,node=2
12_[2-9%1]|b|gpu|bob|2026-02-27T00:00:00|Unknown|Unknown|Unknown|00:00:00|UNLIMITED||
13|c|gpu|bob|2026-03-01T02:00:00|2026-03-01T02:00:00|None|2026-03-01T02:30:00|00:00:00|10:00||
14+0|d|old|ann|2026-03-01T03:00:00|2026-03-01T03:00:00|2026-03-01T03:00:20|Unknown|00:05:00|00:10:00||cpu=4,mem=4000M,node=1
`

func replaySacct(t *testing.T, text string) (string, error) {
	o := Options{Trace: filepath.Join(t.TempDir(), "jobs"), Cluster: filepath.Join(t.TempDir(), "cluster")}
	for path, content := range map[string]string{o.Trace: text, o.Cluster: `{"nodes": [{"names": "n[1-2]", "cpus": 16, "memory": "64G", "gpus": 8}]}`} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	report, err := Run(t.Context(), o)
	if err != nil {
		return "", err
	}
	var found []string
	for _, c := range report.Recorded {
		found = append(found, fmt.Sprintf("%s: %d jobs, real %.0f min, simulated %.0f min", c.Queue, c.Jobs, c.RealS.Max/60, c.SimulatedS.Max/60))
	}
	return strings.Join(append(found, report.Notes...), "; "), nil
}

func TestSacctExportsGiveTheSameWaitsInAllTheirForms(t *testing.T) {
	const want = ": 3 jobs, real 1560 min, simulated 1440 min; gpu: 2 jobs, real 1560 min, simulated 1440 min; old: 1 jobs, real 0 min, simulated 0 min; " +
		"2 records never started, and were left out; 3 jobs went to the default partition, because the cluster file lacks theirs: gpu, old"
	for name, text := range map[string]string{
		"plain":                 history,
		"--parsable":            strings.ReplaceAll(history, "\n", "|\n"),
		"Windows":               "\ufeff" + strings.ReplaceAll(history, "\n", "\r\n"),
		"CR":                    strings.ReplaceAll(history, "\n", "\r"),
		"UTF-16":                "\xff\xfe" + strings.Join(strings.Split(history, ""), "\x00") + "\x00",
		"quoted fields":         `"` + strings.NewReplacer("|", `"|"`, "\n", "\"\n\"").Replace(strings.TrimSpace(history)) + `"`,
		"quotes in two fields":  strings.NewReplacer("12_1|b|", `12_1|"b|`, "Limit||", `Limit|c"|`).Replace(history),
		"tabs":                  strings.ReplaceAll(history, "|", "\t"),
		"a title":               "Jobs of March\n\n" + history,
		"overlapping exports":   strings.Replace(history, "1-01:00:00", "02:00:00", 1) + history,
		"a delimiter in a name": strings.Replace(history, "11|a|", "11|a|b|", 1),
		"alternative features":  strings.Replace(history, "Limit||", "Limit|a100|h100|", 1),
		"delimiters in two":     strings.NewReplacer("12_1|b|", "12_1|b|c|", "Limit||", "Limit|a100|h100|").Replace(history),
		"a broken name":         strings.Replace(history, "11|a|", "11|a\nb|", 1),
		"only typed GPUs":       strings.Replace(history, ",gres/gpu=16,mem=62", ",mem=62", 1),
		"epoch seconds":         strings.ReplaceAll(history, "2026-03-01T00:00:00", "1772323200"),
	} {
		if got, err := replaySacct(t, text); got != want || err != nil {
			t.Errorf("%s: %s, %v", name, got, err)
		}
	}
}

func TestASpreadsheetsDatesAreNotTakenForSeconds(t *testing.T) {
	const export = "JobID;Partition;Submit;Start;Elapsed;Timelimit;NCPUS\n" +
		"1;main;46328.25;46328.25;0.125;0.25;32\n2;main;46328.25;46328.5;6.9E-04;0.25;32\n"
	for _, text := range []string{export, strings.ReplaceAll(export, ".", ",")} {
		got, err := replaySacct(t, text)
		if !strings.Contains(got, "real 360 min, simulated 180 min; times were read as a spreadsheet's") || strings.Contains(got, "lacks") {
			t.Errorf("%s, %v", got, err)
		}
	}
	for submit, wantNote := range map[string]bool{"46328.3338": true, "0": false} {
		got, err := replaySacct(t, "March\r\rsubmit;run;gpus\r"+submit+";60;1\r;;\r46329.5;60;1.0\r")
		if err != nil || strings.HasPrefix(got, "2 jobs have submit times that look like") != wantNote {
			t.Errorf("a table from %s: %s, %v", submit, got, err)
		}
	}
}

func TestAnUnusableSacctExportIsRefusedWithItsRemedy(t *testing.T) {
	_, withoutHeader, _ := strings.Cut(history, "\n")
	for text, want := range map[string]string{
		withoutHeader: "needs a header",
		"JobID|Submit|Start|End|NCPUS\n1.0|0|0|9|1\n":                              "name steps",
		"JobID           JobName  Partition\n------------ ---------- ----------\n": "sacct -a -X",
		"JobID|JobName|State\n1|a|COMPLETED\n":                                     "no column submit",
		strings.ReplaceAll(history, "2026-03-01T", "01/03 "):                       "line 2: \"01/03 00:00:00\" is no time",
	} {
		if _, err := replaySacct(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

package document

import (
	"bytes"
	"encoding/json"
	"math"
	"testing"
)

func TestAppendEncodesAsTheLibraryDoes(t *testing.T) {
	for _, value := range []any{
		"", "a<b&c", `"\`, "\x00\t\x7f", "é\u2028", "\xff", true, -1, int64(math.MinInt64), uint32(7), uint64(math.MaxUint64),
		[]string(nil), []string{}, []string{"a", "\n"}, []Object(nil), []Object{}, nil, 0.5,
	} {
		got, err := Append([]byte("x"), value)
		if want, _ := appendByLibrary([]byte("x"), value); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%#v: got %s, want %s; error %v", value, got, want, err)
		}
	}
}

func TestADocumentIsTheSameWhetherItsListIsHeldOrNot(t *testing.T) {
	job := Object{{"name", "<a>"}, {"job_id", 7}, {"flags", List()}, {"required_switches", 2}, {"time", Number(1)}}
	around := func(jobs any) Object {
		return Object{{"meta", Object{{"command", List("&")}}}, {"jobs", jobs}, {"errors", List()}}
	}
	for _, jobs := range [][]Object{{}, {job}, {job, job}} {
		for _, version := range Versions {
			whole, _ := Append(nil, around(jobs))
			whole, _ = Convert(whole, version, "slurm")
			var indented, escaped bytes.Buffer
			if err := json.Indent(&indented, whole, "", "  "); err != nil {
				t.Fatal(err)
			}
			json.HTMLEscape(&escaped, whole)
			for style, want := range map[Style]string{{}: string(whole), {Indent: true}: indented.String(), {EscapeHTML: true}: escaped.String()} {
				style.Version, style.API = version, "slurm"
				var got bytes.Buffer
				err := style.Write(&got, around(ElementsOf(jobs, func(job Object) Object { return job })))
				if err != nil || got.String() != want {
					t.Errorf("%+v: error %v\n got %s\nwant %s", style, err, &got, want)
				}
			}
		}
	}
}

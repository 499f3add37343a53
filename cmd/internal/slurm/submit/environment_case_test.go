package submit

import "testing"

func TestTheKeywordsOfExportAreReadInAnyCase(t *testing.T) {
	environ := []string{"Z=z", "none=n", "Nil=n"}
	const everything = "Z=z\x00none=n\x00Nil=n\x00"
	for export, want := range map[string]string{
		"ALL": everything, "all": everything, "All": everything, "all,Y=1": everything + "Y=1\x00", "Y=1,aLL": everything + "Y=1\x00",
		"none": "", "Nil": "", "all=1": "all=1\x00", "z": "",
	} {
		if got, err := Environment(environ, export, nil); err != nil || string(got) != want {
			t.Errorf("--export=%s gives %q, %v; want %q", export, got, err, want)
		}
	}
}

package enroll

import (
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/pki"
)

var example = Token{
	Role:        Login,
	Controllers: []string{"c1.example.org:7800", "[2001:db8::1]:7800"},
	Expires:     time.Unix(1_800_000_000, 0),
	CAPin:       pki.Pin{0xfb, 0xff, 3},
	Secret:      []byte("0123456789abcdef"),
}

func TestATokenIsOneShellWordAndSurvivesCopying(t *testing.T) {
	text := example.Text()
	if !regexp.MustCompile(`^muster1\.login\.[A-Za-z0-9_-]+$`).MatchString(text) {
		t.Errorf("the text is %s", text)
	}
	for _, copied := range []string{text, " " + text + "\r\n", "\ufeff" + text, text[:60] + "\n  " + text[60:]} {
		if got, err := ParseToken(copied); err != nil || !reflect.DeepEqual(got, example) {
			t.Errorf("%q gives %+v, %v", copied, got, err)
		}
	}
}

func TestADamagedTokenIsRefusedWithoutBeingQuoted(t *testing.T) {
	text := example.Text()
	var damaged []string
	for i := range len(text) - 1 { // the last character has unused bits
		other := "A"
		if strings.EqualFold(text[i:i+1], other) {
			other = "B"
		}
		damaged = append(damaged, text[:i], text[:i]+other+text[i+1:])
	}
	for _, text := range damaged {
		_, err := ParseToken(text)
		if err == nil || !strings.Contains(err.Error(), "muster join-token create") {
			t.Errorf("%q gives %v", text, err)
		} else if len(text) > 20 && strings.Contains(err.Error(), text[len(text)-8:]) {
			t.Errorf("%v quotes the token", err)
		}
	}
}

func TestATokenIsNamedByItsTextOrItsID(t *testing.T) {
	for _, text := range []string{example.Text(), example.ID(), strings.ToUpper(example.ID())} {
		if id, err := ParseTokenID(text); err != nil || id != example.ID() {
			t.Errorf("%q gives %q, %v", text, id, err)
		}
	}
	if id, err := ParseTokenID("abc"); err == nil {
		t.Errorf("abc gives %q", id)
	}
}

package consoleport

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var discard = slog.New(slog.DiscardHandler)

func TestABusyPortStopsNothing(t *testing.T) {
	first, second := Open(Options{}, "127.0.0.1:7800", "c1:7800", discard), Open(Options{}, "127.0.0.1:7800", "c1:7800", discard)
	if first == nil || second == nil {
		t.Fatal("a console without --console-listen got no port")
	}
	defer first.listener.Close()
	defer second.listener.Close()
	if first.URL == second.URL || !strings.HasPrefix(second.URL, "https://c1:") {
		t.Errorf("the URLs are %s and %s", first.URL, second.URL)
	}
	for _, listen := range []string{first.listener.Addr().String(), off} {
		if port := Open(Options{Listen: listen}, "127.0.0.1:7800", "c1:7800", discard); port != nil {
			t.Errorf("--console-listen %s gave %s", listen, port.URL)
		}
	}
}

func TestBadFlagsAreRefused(t *testing.T) {
	for _, o := range []Options{{Listen: "7843"}, {URL: "http://c1"}, {URL: "https://c1/muster"}, {URL: "https://ann@c1"}, {CertFile: "a.pem"}} {
		if o.Check() == nil {
			t.Errorf("%+v is accepted", o)
		}
	}
}

func writePair(t *testing.T, certFile, keyFile string, serial int64) {
	t.Helper()
	public, private, keyErr := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(serial)}
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, public, private)
	key, encodeErr := x509.MarshalPKCS8PrivateKey(private)
	if err := errors.Join(keyErr, certErr, encodeErr,
		os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func TestARenewedCertificateIsShownOnceItsKeyMatches(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	site := &siteCertificate{certFile: filepath.Join(dir, "cert"), keyFile: filepath.Join(dir, "key"), log: discard}
	for _, step := range []struct {
		keyFile       string
		serial, shown int64
	}{{site.keyFile, 1, 1}, {filepath.Join(dir, "elsewhere"), 2, 1}, {site.keyFile, 3, 3}} {
		writePair(t, site.certFile, step.keyFile, step.serial)
		now = now.Add(reloadInterval)
		if got := site.current(now).Leaf.SerialNumber.Int64(); got != step.shown {
			t.Errorf("after writing certificate %d, %d is shown", step.serial, got)
		}
	}
}

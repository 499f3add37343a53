package pki

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/rpc"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openLive(t *testing.T, c *CA, name string, role rpc.Role) *Live {
	t.Helper()
	dir := t.TempDir()
	check(t, issue(t, c, name, role).Save(dir))
	if role == rpc.RoleController {
		check(t, c.Save(dir))
	}
	return must(Open(dir, name, role))
}

func reissue(t *testing.T, c *CA, live *Live, lifetime time.Duration) {
	t.Helper()
	check(t, live.ReplaceCertificate(must(c.Renew(live.Current().Certificate.Leaf, lifetime))))
}

func TestConfigurationsAndFilesFollowARotation(t *testing.T) {
	old, next := ca(t), ca(t)
	c1, c2, n1 := openLive(t, old, "c1", rpc.RoleController), openLive(t, old, "c2", rpc.RoleController), openLive(t, old, "n1", rpc.RoleNode)
	retired := c2.Current()
	server, client, raft1, raft2 := c1.ServerTLS(), n1.ClientTLS(rpc.RoleController, "c1"), c1.RaftTLS(), c2.RaftTLS()
	trust := func(cas ...*CA) func(*Live) {
		var bundle []byte
		for _, c := range cas {
			bundle = append(bundle, c.PEM()...)
		}
		return func(live *Live) { check(t, live.ReplaceTrusted(bundle)) }
	}
	check(t, c1.Stage(next))
	for number, step := range []func(*Live){trust(old, next), trust(next, old), func(live *Live) { reissue(t, next, live, 0) }, trust(next)} {
		for _, live := range []*Live{c1, n1, c2} {
			step(live)
			if name, _, err, clientErr := handshake(t, server, client); err != nil || clientErr != nil || name != "n1" {
				t.Fatalf("step %d, API: %q, %v, %v", number, name, err, clientErr)
			}
			if _, _, err, clientErr := handshake(t, raft1, raft2); err != nil || clientErr != nil {
				t.Fatalf("step %d, Raft: %v, %v", number, err, clientErr)
			}
			if problems := Inspect(live.Dir(), time.Now()).Problems; len(problems) > 0 {
				t.Fatalf("step %d leaves %v", number, problems)
			}
		}
		if signs, want := must(LoadCA(c1.Dir())).Pin(), PinOf(c1.Trusted()[0]); signs != want {
			t.Errorf("step %d: ca-key.pem is the key of %s, want %s", number, signs, want)
		}
	}
	if _, _, err, _ := handshake(t, server, withoutCheck(retired)); err == nil {
		t.Error("the API accepted a certificate of the retired CA")
	}
	if _, _, err, _ := handshake(t, raft1, withoutCheck(retired)); err == nil {
		t.Error("Raft accepted a certificate of the retired CA")
	}
	if _, _, err, _ := handshake(t, raft1, withoutCheck(n1.Current())); err == nil {
		t.Error("Raft accepted a node")
	}
	if held := c1.HeldCAs(); len(held) != 1 || held[0].Pin() != next.Pin() {
		t.Errorf("the controller holds %d keys, want only the new one", len(held))
	}
}

func TestChangesThatWouldBreakTheSetAreRefused(t *testing.T) {
	c, other := ca(t), ca(t)
	n1 := openLive(t, c, "n1", rpc.RoleNode)
	leaf := n1.Current().Certificate.Leaf
	renamed := *leaf
	renamed.Subject.CommonName = "n2"
	for name, err := range map[string]error{
		"a list without the issuer":        n1.ReplaceTrusted(other.PEM()),
		"a certificate of an untrusted CA": n1.ReplaceCertificate(must(other.Renew(leaf, 0))),
		"a certificate for another key":    n1.ReplaceCertificate(issue(t, c, "n1", rpc.RoleNode).CertPEM),
		"a certificate with another name":  n1.ReplaceCertificate(must(c.Renew(&renamed, 0))),
	} {
		if err == nil {
			t.Errorf("%s was installed", name)
		}
	}
	if onDisk := must(Load(n1.Dir())); !onDisk.Certificate.Leaf.Equal(leaf) || !slices.Equal(onDisk.CAPEM, c.PEM()) {
		t.Error("a refused change reached the disk")
	}
}

func TestFilesThatASiteReplacesTakeEffectOnceTheyMatch(t *testing.T) {
	c := ca(t)
	n1 := openLive(t, c, "n1", rpc.RoleNode)
	before, changed := n1.Current(), n1.Changed()
	replacement := issue(t, c, "n1", rpc.RoleNode)
	check(t, os.WriteFile(filepath.Join(n1.Dir(), certFile), replacement.CertPEM, 0o644))
	if err := n1.Reload(); err == nil || n1.Current() != before {
		t.Fatalf("a certificate without its key took effect: %v", err)
	}
	check(t, os.WriteFile(filepath.Join(n1.Dir(), keyFile), replacement.KeyPEM, 0o600))
	check(t, n1.Reload())
	if !n1.Current().Certificate.Leaf.Equal(replacement.Certificate.Leaf) {
		t.Error("the matching set is not in force")
	}
	select {
	case <-changed:
	default:
		t.Error("the change was not announced")
	}
}

func TestStagedKeysAreDeletedWhenTheirCAIsAbandoned(t *testing.T) {
	c, aborted, refused := ca(t), ca(t), ca(t)
	c1 := openLive(t, c, "c1", rpc.RoleController)
	check(t, c1.Stage(aborted))
	check(t, c1.Stage(refused))
	check(t, c1.ReplaceTrusted(slices.Concat(c.PEM(), aborted.PEM())))
	check(t, c1.ReplaceTrusted(c.PEM()))
	check(t, c1.TidyStaged(time.Now()))
	if c1.HeldCA(aborted.Pin()) != nil || c1.HeldCA(refused.Pin()) == nil {
		t.Error("want the aborted CA deleted, and the undecided one kept")
	}
	check(t, c1.TidyStaged(time.Now().Add(2*stagedPatience)))
	if held := c1.HeldCAs(); len(held) != 1 || held[0].Pin() != c.Pin() {
		t.Errorf("%d keys are held, want only the signer's", len(held))
	}
}

func TestRenewalIsDueAfterAboutTwoThirds(t *testing.T) {
	c := ca(t)
	times := map[time.Duration]bool{}
	for range 20 {
		leaf := issue(t, c, "n1", rpc.RoleNode).Certificate.Leaf
		left := leaf.NotAfter.Sub(RenewalTime(leaf))
		times[left] = true
		if share := float64(left) / float64(CertificateLifetime); share < 0.29 || share > 0.39 {
			t.Errorf("due with %.2f of the lifetime left", share)
		}
	}
	if len(times) < 2 {
		t.Error("all certificates are due at the same age")
	}
}

func TestControllerRenewsItsOwnExpiredCertificate(t *testing.T) {
	c := must(ImportCA(longLivedSite.certPEM(), longLivedSite.keyPEM()))
	c1 := openLive(t, c, "c1", rpc.RoleController)
	if must(c1.RenewLocally(time.Now())) {
		t.Error("a new certificate was renewed")
	}
	template := must(c.newHostTemplate(Subject{Name: "c1", Role: rpc.RoleController, Lifetime: time.Hour}, time.Now().Add(-24*time.Hour)))
	expired := encodeCert(must(x509.CreateCertificate(rand.Reader, template, c.cert, c1.Current().Certificate.Leaf.PublicKey, c.key)))
	check(t, os.WriteFile(filepath.Join(c1.Dir(), certFile), expired, 0o644))
	c1 = must(Open(c1.Dir(), "c1", rpc.RoleController))
	if problems := Inspect(c1.Dir(), time.Now()).Problems; len(problems) != 1 || !strings.Contains(problems[0].Cause, "expired") {
		t.Errorf("problems before: %v", problems)
	}
	if !must(c1.RenewLocally(time.Now())) || len(Inspect(c1.Dir(), time.Now()).Problems) > 0 {
		t.Errorf("not renewed: %v", Inspect(c1.Dir(), time.Now()).Problems)
	}
}

var longLivedSite = newSiteCA("site", newECKey(), nil, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(CALifetime) })

func TestRSAHostKeyIsRefusedWithTheRemedy(t *testing.T) {
	c, dir := ca(t), t.TempDir()
	key := must(rsa.GenerateKey(rand.Reader, 2048))
	template := must(c.newHostTemplate(Subject{Name: "n1", Role: rpc.RoleNode}, time.Now()))
	certPEM := encodeCert(must(x509.CreateCertificate(rand.Reader, template, c.cert, key.Public(), c.key)))
	check(t, must(newIdentity(c.PEM(), certPEM, must(encodeKey(key)))).Save(dir))
	if _, err := Open(dir, "n1", rpc.RoleNode); err == nil || !strings.Contains(err.Error(), "RSA") || !strings.Contains(err.Error(), "prime256v1") {
		t.Errorf("Open: %v", err)
	}
	if report := Inspect(dir, time.Now()); report.KeyType != "RSA" || len(report.Problems) != 1 || !report.Problems[0].Fatal {
		t.Errorf("Inspect: %+v", report)
	}
}

// Released controllers run with such keys.
func TestAControllerStartsWithAnRSAKey(t *testing.T) {
	c, dir := ca(t), t.TempDir()
	key := must(rsa.GenerateKey(rand.Reader, 2048))
	template := must(c.newHostTemplate(Subject{Name: "c1", Role: rpc.RoleController}, time.Now()))
	certPEM := encodeCert(must(x509.CreateCertificate(rand.Reader, template, c.cert, key.Public(), c.key)))
	check(t, must(newIdentity(c.PEM(), certPEM, must(encodeKey(key)))).Save(dir))
	must(Open(dir, "c1", rpc.RoleController))
	if report := Inspect(dir, time.Now()); len(report.Problems) != 1 || report.Problems[0].Fatal {
		t.Errorf("Inspect: %+v", report)
	}
}

func TestInspectFindsEachProblem(t *testing.T) {
	now := time.Now()
	for want, damage := range map[string]func(dir string) time.Time{
		"no such file":        func(dir string) time.Time { check(t, os.Remove(filepath.Join(dir, keyFile))); return now },
		"is not in ca.pem":    func(dir string) time.Time { check(t, ca(t).Save(dir)); return now },
		"open to other users": func(dir string) time.Time { check(t, os.Chmod(filepath.Join(dir, keyFile), 0o644)); return now },
		"not valid before":    func(string) time.Time { return now.Add(-time.Hour) },
		"overdue":             func(string) time.Time { return now.Add(CertificateLifetime - time.Hour) },
		"the CA expires":      func(string) time.Time { return now.Add(CALifetime - time.Hour) },
	} {
		dir := openLive(t, ca(t), "n1", rpc.RoleNode).Dir()
		problems := Inspect(dir, damage(dir)).Problems
		if len(problems) == 0 || !strings.Contains(problems[0].Cause, want) || problems[0].Remedy == "" {
			t.Errorf("want %q, got %v", want, problems)
		}
	}
}

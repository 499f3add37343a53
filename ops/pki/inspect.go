package pki

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/rpc"
)

// CAExpiryNotice is how long before its expiry a CA is reported: a site's PKI may take months to issue another.
const CAExpiryNotice = 180 * 24 * time.Hour

// Report describes a tls directory. Fields that could not be read are zero.
type Report struct {
	Role rpc.Role
	// KeyType is "ECDSA", "RSA" or "Ed25519".
	KeyType string
	Expires time.Time
	// Issuer is the common name of the CA that signed the certificate.
	Issuer   string
	Problems []Problem
}

// Problem is something wrong in a tls directory.
type Problem struct {
	// Fatal is set if the daemon cannot work with it. Otherwise it is a warning.
	Fatal bool
	// Cause says what is wrong, and Remedy what to do.
	Cause, Remedy string
}

// Inspect reads a tls directory and checks key type, chain, expiry and file modes as of now. It changes nothing.
func Inspect(dir string, now time.Time) Report {
	var report Report
	identity, err := Load(dir)
	if err != nil {
		report.add(true, err.Error(), "run this check as root; restore the files, or join the host again with `muster join`")
		return report
	}
	leaf := identity.Certificate.Leaf
	report.Role = identity.Role()
	report.KeyType = leaf.PublicKeyAlgorithm.String()
	report.Expires = leaf.NotAfter
	report.Issuer = leaf.Issuer.CommonName
	if identity.checkKeyType() != nil {
		report.add(report.Role == rpc.RoleNode, fmt.Sprintf("the host key is an %s key, but Muster needs ECDSA", report.KeyType), keyTypeRemedy)
	}
	report.checkIssuer(identity, now)
	report.checkValidity(identity, now)
	report.checkKeyModes(dir)
	return report
}

func (r *Report) add(fatal bool, cause, remedy string) {
	r.Problems = append(r.Problems, Problem{Fatal: fatal, Cause: cause, Remedy: remedy})
}

func (r *Report) checkIssuer(identity *Identity, now time.Time) {
	trusted, _ := ParseCertificates(identity.CAPEM) // an unreadable CA is no issuer
	issuer := FindIssuer(identity.Certificate.Leaf, trusted)
	switch {
	case issuer == nil:
		r.add(true, fmt.Sprintf("the certificate's issuer %q is not in %s", r.Issuer, caFile),
			"install the cluster's ca.pem, or join the host again with `muster join`")
	case now.After(issuer.NotAfter):
		r.add(true, "the CA expired on "+issuer.NotAfter.Format(time.DateOnly), "install ca.pem and cert.pem of a valid CA on every host")
	case issuer.NotAfter.Sub(now) < CAExpiryNotice:
		r.add(false, "the CA expires on "+issuer.NotAfter.Format(time.DateOnly), "run `muster certs rotate-ca` before then")
	}
}

func (r *Report) checkValidity(identity *Identity, now time.Time) {
	const remedy = "start the daemon, which renews it; if it runs, see its log and `muster certs`"
	leaf := identity.Certificate.Leaf
	expiry := leaf.NotAfter.Format(time.RFC3339)
	switch {
	case now.Before(leaf.NotBefore):
		r.add(true, "the certificate is not valid before "+leaf.NotBefore.Format(time.RFC3339), "correct this host's clock")
	case now.After(leaf.NotAfter):
		r.add(true, "the certificate expired at "+expiry, remedy)
	case leaf.NotAfter.Sub(now) < OverdueMargin(LifetimeOf(leaf)):
		r.add(false, "the certificate is overdue for renewal and expires at "+expiry, remedy)
	}
}

// OverdueMargin returns the time left at which a certificate of some lifetime should long have been renewed.
func OverdueMargin(lifetime time.Duration) time.Duration { return lifetime / 6 }

func (r *Report) checkKeyModes(dir string) {
	for _, name := range []string{keyFile, caKeyFile} {
		path := filepath.Join(dir, name)
		if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o077 != 0 {
			r.add(false, path+" is open to other users", "run `chmod 600 "+path+"`")
		}
	}
}

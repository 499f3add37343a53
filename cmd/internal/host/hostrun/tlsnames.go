package hostrun

import (
	"crypto/ecdsa"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	"github.com/muster-hpc/muster/rpc"
)

var dnsName = lazyregexp.New(`^(\*\.)?[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*$`)

func checkTLSNames(names []string) error {
	for _, name := range names {
		if net.ParseIP(name) == nil && !dnsName.MatchString(name) {
			return fmt.Errorf("--tls-names: %q is neither a DNS name nor an IP address; give it without a scheme or port", name)
		}
	}
	return nil
}

// certifyNames makes a controller's certificate name the host and furtherNames, and nothing else. It keeps the key, by which the
// cluster knows the host, and signs with the CA in tlsDir, which is current also after a rotation. Renewals keep the names.
// Without furtherNames the certificate stays as it is.
func certifyNames(tlsDir string, host hostctl.Settings, furtherNames []string) error {
	if len(furtherNames) == 0 {
		return nil
	}
	live, err := pki.Open(tlsDir, host.Name, rpc.RoleController)
	if err != nil {
		return err
	}
	wanted := normalizeNames(append([]string{host.Name, host.Address}, furtherNames...))
	leaf := live.Current().Certificate.Leaf
	if slices.Equal(listNames(leaf), wanted) {
		return nil
	}
	signer := live.Signer()
	key, isECDSA := leaf.PublicKey.(*ecdsa.PublicKey)
	if signer == nil || !isECDSA {
		return errors.New("this controller cannot sign its own certificate; have your CA issue one with these names")
	}
	subject := pki.Subject{Name: host.Name, Role: rpc.RoleController, Hosts: wanted, Lifetime: pki.LifetimeOf(leaf)}
	certificate, err := signer.SignKey(key, subject)
	if err != nil {
		return err
	}
	if err := live.ReplaceCertificate(certificate); err != nil {
		return err
	}
	if !slices.Equal(listNames(live.Current().Certificate.Leaf), wanted) {
		return errors.New("a CA with name constraints gives Muster's certificates no alternative names; use a CA without them")
	}
	return nil
}

func listNames(certificate *x509.Certificate) []string {
	names := slices.Clone(certificate.DNSNames)
	for _, address := range certificate.IPAddresses {
		names = append(names, address.String())
	}
	return normalizeNames(names)
}

// normalizeNames changes names in place, so that lists with the same meaning are equal.
func normalizeNames(names []string) []string {
	for i, name := range names {
		if address := net.ParseIP(name); address != nil {
			names[i] = address.String()
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

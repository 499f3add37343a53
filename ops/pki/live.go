package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/rpc"
)

// Live is a daemon's tls directory while the daemon runs. Its TLS configurations look up the certificate and the trusted
// CAs at each handshake, so neither needs a restart. It is safe for concurrent use.
//
// Invariant: every change replaces one file, and the directory holds a matching set after each. That works because the
// host's key never changes, and a CA is trusted from before it signs until after its last certificate is replaced.
type Live struct {
	dir     string
	current atomic.Pointer[contents]
	// mu orders reloads and changes.
	mu sync.Mutex
}

// contents is what the directory held at one time.
type contents struct {
	identity  *Identity
	trusted   []*x509.Certificate
	keys      caKeys
	serverTLS *tls.Config
	// checked has the certificates that passed CheckIssuer: those of the few controllers.
	checked sync.Map
	// replaced is closed when other contents take over.
	replaced chan struct{}
}

// Open loads the tls directory of the daemon with the given name and role. An expired certificate is accepted, because
// the daemon can renew it.
func Open(dir, name string, role rpc.Role) (*Live, error) {
	identity, err := Load(dir)
	if err != nil {
		return nil, err
	}
	if err := identity.checkOwner(name, role); err != nil {
		return nil, fmt.Errorf("the certificate in %s %w", dir, err)
	}
	// Only nodes sign users' tokens. A controller works with any key, though only a site can renew its certificate then.
	if err := identity.checkKeyType(); err != nil && role == rpc.RoleNode {
		return nil, fmt.Errorf("the certificates in %s: %w", dir, err)
	}
	live := &Live{dir: dir}
	if err := live.publish(identity); err != nil {
		return nil, err
	}
	return live, nil
}

func (i *Identity) checkOwner(name string, role rpc.Role) error {
	if i.Name() == name && i.Role() == role {
		return nil
	}
	return fmt.Errorf("belongs to %s %q, not to %s %q: install this host's own certificate", i.Role(), i.Name(), role, name)
}

// Dir returns the directory.
func (l *Live) Dir() string { return l.dir }

// Current returns the identity in force. Do not keep it.
func (l *Live) Current() *Identity { return l.current.Load().identity }

// Roots returns the trusted CAs as a pool. A change yields another pool.
func (l *Live) Roots() *x509.CertPool { return l.Current().Roots }

// Trusted returns the trusted CAs in the order of ca.pem.
func (l *Live) Trusted() []*x509.Certificate { return l.current.Load().trusted }

// Changed returns a channel that is closed at the next change.
func (l *Live) Changed() <-chan struct{} { return l.current.Load().replaced }

// Reload picks up files that another program replaced. If they do not form a matching set for this daemon, as in the
// middle of a replacement, the previous set stays in force and the error says why.
func (l *Live) Reload() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reload()
}

func (l *Live) reload() error {
	files, err := readIdentityFiles(l.dir)
	if err != nil {
		return err
	}
	identity := l.Current()
	unchanged := bytes.Equal(files.ca, identity.CAPEM) && bytes.Equal(files.cert, identity.CertPEM) && bytes.Equal(files.key, identity.KeyPEM)
	if !unchanged {
		if identity, err = l.assemble(files.ca, files.cert, files.key); err != nil {
			return fmt.Errorf("the certificates in %s: %w", l.dir, err)
		}
	}
	return l.publish(identity)
}

// assemble checks that the parts can replace the identity in force.
func (l *Live) assemble(caPEM, certPEM, keyPEM []byte) (*Identity, error) {
	identity, err := NewIdentity(caPEM, certPEM, keyPEM)
	if err != nil {
		return nil, err
	}
	if err := identity.checkOwner(l.Current().Name(), l.Current().Role()); err != nil {
		return nil, fmt.Errorf("the certificate %w", err)
	}
	return identity, nil
}

// publish puts an identity in force, together with the CA keys on disk, unless both are in force already.
func (l *Live) publish(identity *Identity) error {
	previous := l.current.Load()
	var keyFiles [][]byte
	if identity.Role() == rpc.RoleController {
		keyFiles = readCAKeyFiles(l.dir)
	}
	if previous != nil && previous.identity == identity && slices.EqualFunc(previous.keys.files, keyFiles, bytes.Equal) {
		return nil
	}
	trusted, err := ParseCertificates(identity.CAPEM)
	if err != nil {
		return fmt.Errorf("%s: %w", filepath.Join(l.dir, caFile), err)
	}
	l.current.Store(&contents{
		identity:  identity,
		trusted:   trusted,
		keys:      parseCAKeys(identity.CAPEM, keyFiles),
		serverTLS: identity.ServerTLS(),
		replaced:  make(chan struct{}),
	})
	if previous != nil {
		close(previous.replaced)
	}
	return nil
}

// ReplaceCertificate installs a new certificate for the host's key. A trusted CA must have signed it.
func (l *Live) ReplaceCertificate(certPEM []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.reload(); err != nil {
		return err
	}
	identity, err := l.assemble(l.Current().CAPEM, certPEM, l.Current().KeyPEM)
	if err != nil {
		return fmt.Errorf("the new certificate is not usable: %w", err)
	}
	if err := atomicfile.WriteDurable(filepath.Join(l.dir, certFile), certPEM, 0o644); err != nil {
		return err
	}
	return l.publish(identity)
}

// ReplaceTrusted installs a new list of trusted CAs, which must include the issuer of the host's certificate. The first
// CA in the list is the one that signs: a controller that has staged its key moves that key to ca-key.pem.
func (l *Live) ReplaceTrusted(caPEM []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.reload(); err != nil {
		return err
	}
	before := l.Trusted()
	identity, err := l.assemble(caPEM, l.Current().CertPEM, l.Current().KeyPEM)
	if err != nil {
		return fmt.Errorf("the new list of CAs is not usable: %w", err)
	}
	if err := atomicfile.WriteDurable(filepath.Join(l.dir, caFile), caPEM, 0o644); err != nil {
		return err
	}
	if err := l.publish(identity); err != nil {
		return err
	}
	return l.settleStagedKeys(func(staged *CA) bool { return staged.Pin().Find(before) != nil })
}

// ServerTLS is Identity.ServerTLS for the identity in force at each handshake.
func (l *Live) ServerTLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{"h2", "http/1.1"},
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			return l.current.Load().serverTLS, nil
		},
	}
}

// AnonymousTLS checks a server as ClientTLS does, but shows no certificate.
func (l *Live) AnonymousTLS(role rpc.Role, name string) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // VerifyConnection checks the chain
		VerifyConnection: func(state tls.ConnectionState) error {
			return rpc.CheckPeer(state.PeerCertificates, l.Roots(), role, name)
		},
	}
}

// ClientTLS is Identity.ClientTLS for the identity in force at each handshake.
func (l *Live) ClientTLS(role rpc.Role, name string) *tls.Config {
	config := l.AnonymousTLS(role, name)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &l.Current().Certificate, nil
	}
	return config
}

// RaftTLS is for both ends of the connections of the Raft port: both must be controllers of this cluster. It shows the
// identity in force at each handshake.
func (l *Live) RaftTLS() *tls.Config {
	config := l.ClientTLS(rpc.RoleController, "")
	config.ClientAuth = tls.RequireAnyClientCert
	config.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return &l.Current().Certificate, nil
	}
	return config
}

// CheckIssuer refuses a certificate whose CA is not trusted any more. It is for connections that outlive their handshake,
// and cheap enough to call for every message.
func (l *Live) CheckIssuer(cert *x509.Certificate) error {
	now := l.current.Load()
	if _, ok := now.checked.Load(string(cert.Raw)); ok {
		return nil
	}
	if FindIssuer(cert, now.trusted) == nil {
		return fmt.Errorf("the certificate of %s is from a CA that was retired", cert.Subject.CommonName)
	}
	now.checked.Store(string(cert.Raw), struct{}{})
	return nil
}

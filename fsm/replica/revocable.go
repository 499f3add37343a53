package replica

import (
	"crypto/tls"
	"crypto/x509"
)

// revocableConn delivers nothing more once the peer's certificate is revoked.
type revocableConn struct {
	*tls.Conn
	check func(*x509.Certificate) error
	// peer is set by the first Read that succeeds. Reads do not overlap.
	peer *x509.Certificate
}

func (c *revocableConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n == 0 {
		return 0, err
	}
	if c.peer == nil {
		c.peer = c.ConnectionState().PeerCertificates[0] // the handshake demands a certificate
	}
	if refusal := c.check(c.peer); refusal != nil {
		return 0, refusal
	}
	return n, err
}

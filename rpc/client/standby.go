package client

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// standbyPingAfter is pingAfter for an agent's Syncs. Its connection to a standby controller is idle, and 10,000 of those would
// otherwise cost the controllers 2,000 pings a second.
const standbyPingAfter = time.Minute

// standbyIdleTimeout is idleTimeout for that connection: above the pause between an agent's probes, and below the controller's timeout.
const standbyIdleTimeout = 170 * time.Second

// OpenForSyncs is OpenDirect for the connections that a node agent keeps open to its controllers. They are seldom pinged. Instead
// the kernel closes one whose data is not acknowledged within the time that a ping would take to fail.
func OpenForSyncs(direct Direct) *Client {
	if direct.Dial == nil {
		direct.Dial = (&net.Dialer{Timeout: dialTimeout, KeepAlive: keepAlivePeriod, Control: setUserTimeout}).DialContext
	}
	c := OpenDirect(direct)
	c.controllers.IdleConnTimeout = standbyIdleTimeout
	if c.controllers.HTTP2 != nil {
		c.controllers.HTTP2.SendPingTimeout = standbyPingAfter
	}
	return c
}

func setUserTimeout(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		// Where the option is missing, as in some sandboxes, the pings still end the connection.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int((pingAfter + pingTimeout).Milliseconds()))
	})
}

package chromium

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
)

// command is a request of the DevTools protocol: https://chromedevtools.github.io/devtools-protocol/.
type command struct {
	ID      int        `json:"id"`
	Session string     `json:"sessionId,omitempty"`
	Method  string     `json:"method"`
	Params  parameters `json:"params"`
}

// parameters is the union of the parameters of the methods that this package calls.
type parameters struct {
	URL          string `json:"url,omitempty"`
	TargetID     string `json:"targetId,omitempty"`
	Flatten      bool   `json:"flatten,omitempty"`
	Name         string `json:"name,omitempty"`
	Value        string `json:"value,omitempty"`
	Secure       bool   `json:"secure,omitempty"`
	Expression   string `json:"expression,omitempty"`
	AwaitPromise bool   `json:"awaitPromise,omitempty"`
	ByValue      bool   `json:"returnByValue,omitempty"`
}

// result is the union of their results.
type result struct {
	TargetID  string `json:"targetId"`
	SessionID string `json:"sessionId"`
	ErrorText string `json:"errorText"`
	Data      []byte `json:"data"`
	Evaluated struct {
		Value firstFrame `json:"value"`
	} `json:"result"`
}

// message is the answer to a command, or an event.
type message struct {
	ID     int    `json:"id"`
	Event  string `json:"method"`
	Result result `json:"result"`
	Error  *struct {
		Message string `json:"message"`
	} `json:"error"`
}

// connection carries JSON messages that each end with a zero byte. It has one command under way at a time.
type connection struct {
	in      *bufio.Reader
	out     io.Writer
	session string
	lastID  int
	// hasLoaded is set by a page's load event, which may arrive before the answer to the navigation.
	hasLoaded bool
}

func (c *connection) call(method string, params parameters) (result, error) {
	c.lastID++
	request, err := json.Marshal(command{ID: c.lastID, Session: c.session, Method: method, Params: params})
	if err != nil {
		return result{}, err
	}
	if _, err := c.out.Write(append(request, 0)); err != nil {
		return result{}, fmt.Errorf("send %s to Chromium: %w", method, err)
	}
	for {
		answer, err := c.receive()
		switch {
		case err != nil:
			return result{}, err
		case answer.ID != c.lastID:
			continue
		case answer.Error != nil:
			return result{}, fmt.Errorf("%s failed in Chromium: %s", method, answer.Error.Message)
		}
		return answer.Result, nil
	}
}

func (c *connection) receive() (message, error) {
	var received message
	text, err := c.in.ReadBytes(0)
	if err == nil {
		err = json.Unmarshal(text[:len(text)-1], &received)
	}
	if err != nil {
		return received, fmt.Errorf("read from Chromium: %w", err)
	}
	if received.Event == "Page.loadEventFired" {
		c.hasLoaded = true
	}
	return received, nil
}

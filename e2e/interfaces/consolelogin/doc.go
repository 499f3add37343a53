// Package consolelogin tests the links, cookies and single sign-on of the web console over HTTP, against real controllers.
package consolelogin

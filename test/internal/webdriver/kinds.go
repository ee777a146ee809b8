package webdriver

import (
	"os"
	"regexp"
)

// A Kind is a browser with its driver.
type Kind struct {
	Program, Driver string

	driverArgs   []string
	announcement *regexp.Regexp // of the driver's port
	capabilities func(program, downloads string) Object
}

var (
	// Chromium presents the client certificate in its home directory, if any, to every server.
	Chromium = Kind{"chromium", "chromedriver", []string{"--port=0"}, regexp.MustCompile(`successfully on port (\d+)\.`), chromium}
	// Firefox has no command that reads its console.
	Firefox = Kind{
		"firefox-esr", "geckodriver", []string{"--port=0", "--websocket-port=0"}, regexp.MustCompile(`Listening on .*:(\d+)`), firefox,
	}
)

func chromium(program, downloads string) Object {
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update",
		"--disable-dev-shm-usage", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*", "--window-size=1280,1000",
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox")
	}
	anyCertificate := Object{"*,*": Object{"setting": Object{"filters": []Object{{}}}}}
	preferences := Object{
		"profile.content_settings.exceptions.auto_select_certificate": anyCertificate,
		"download.default_directory":                                  downloads,
	}
	return Object{"acceptInsecureCerts": true, "goog:chromeOptions": Object{"binary": program, "args": args, "prefs": preferences}}
}

func firefox(program, downloads string) Object {
	const noProxy, noDoH, customDirectory = 0, 5, 2
	args := []string{"--headless", "--width=1280", "--height=1000"}
	preferences := Object{
		"network.dns.disabled": true, "network.proxy.type": noProxy, "network.trr.mode": noDoH,
		"network.captive-portal-service.enabled": false, "network.connectivity-service.enabled": false,
		"browser.download.folderList": customDirectory, "browser.download.dir": downloads, "browser.download.alwaysOpenPanel": false,
	}
	return Object{"acceptInsecureCerts": true, "moz:firefoxOptions": Object{"binary": program, "args": args, "prefs": preferences}}
}

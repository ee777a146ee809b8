package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"incusd/test/internal/webdriver"
)

const (
	// crowdSize is the number of running containers behind the page, and idleSize that of the idle member's rows.
	crowdSize, idleSize = 1000, 300
	// pagePeriod includes each of the page's polls at least once.
	pagePeriod = 3 * time.Minute
	// quietPeriod includes the daemon's work of each minute. It begins after settlePeriod, in which the work of the launches ends.
	quietPeriod, settlePeriod = time.Minute, 20 * time.Second

	rowIdleCPU    = "idle member with 300 running containers: CPU of the daemon per second"
	rowIdleMemory = "idle member with 300 running containers: resident memory"
	rowCrowdCPU   = "idle member with 1,000 running containers: CPU of the daemon per second"
	rowPageCPU    = "the same with the overview open in a browser"
	rowPageRows   = "web page: list of 1,000 containers, until its rows are drawn"
	rowPageUsage  = "web page: list of 1,000 containers, until it has their usage"
)

// webInterface measures a member with many running containers, without and with an open page.
func (s *system) webInterface(ctx context.Context) error {
	_, noBrowser := exec.LookPath("chromedriver")
	for _, err := range []error{containerSupport(), noBrowser} {
		if err != nil {
			s.results.note("The web interface was not measured: %s.", err)
			return nil
		}
	}
	defer s.shutDown()
	m, err := s.crowdedMember(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	link, err := m.serveLink(ctx)
	if err != nil {
		return err
	}
	browser, err := webdriver.Start(webdriver.Chromium, m.dir)
	if err != nil {
		return err
	}
	defer browser.Close()
	if err := browser.Open(link); err != nil {
		return err
	}
	if _, err := timeOfText(browser, "h1", "Overview"); err != nil { // the login is complete
		return err
	}
	origin, err := browser.Eval("location.origin")
	if err != nil {
		return err
	}
	for range 5 {
		if err := s.timeList(browser, origin); err != nil {
			return err
		}
	}
	if err := browser.Open(origin + "/ui/"); err != nil {
		return err
	}
	if _, err := timeOfText(browser, ".problems:not(:has(.loading))", "1,000 suggestions"); err != nil {
		return err
	}
	return s.loadDuring(ctx, m, rowPageCPU, pagePeriod)
}

// crowdedMember starts a member with crowdSize running containers, and records its idle cost on the way.
func (s *system) crowdedMember(ctx context.Context) (*member, error) {
	m, err := s.newMember("web", "alone")
	if err != nil {
		return nil, err
	}
	if _, err := m.start(ctx); err != nil {
		return nil, err
	}
	image := filepath.Join(m.dir, "small.tar")
	if err := writeImage(image, 0); err != nil {
		return nil, err
	}
	commands := [][]string{{"storage", "create", "dir", "dir"}, {"image", "import", image, "--alias", "small"}}
	if err := m.runAll(ctx, commands); err != nil {
		return nil, err
	}
	var launches [][]string
	for n := range crowdSize {
		launches = append(launches, []string{"launch", "-q", "small", fmt.Sprint("c", n), "--storage", "dir"})
	}
	if err := m.runAll(ctx, launches[:idleSize]); err != nil {
		return nil, err
	}
	if err := s.idleLoad(ctx, m, rowIdleCPU); err != nil {
		return nil, err
	}
	if err := s.results.memory(rowIdleMemory, s.pids()...); err != nil {
		return nil, err
	}
	if err := m.runAll(ctx, launches[idleSize:]); err != nil {
		return nil, err
	}
	return m, s.idleLoad(ctx, m, rowCrowdCPU)
}

// idleLoad records the CPU time that a member's daemon uses per second, once it has become idle.
func (s *system) idleLoad(ctx context.Context, m *member, row string) error {
	if err := sleep(ctx, settlePeriod); err != nil {
		return err
	}
	return s.loadDuring(ctx, m, row, quietPeriod)
}

// serveLink runs incus webui until ctx ends, and returns its link.
func (m *member) serveLink(ctx context.Context) (string, error) {
	cmd := exec.CommandContext(ctx, m.system.client, "webui")
	cmd.Env, cmd.Stderr = m.env(), os.Stderr
	output, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { _ = cmd.Wait() }) // it is killed
	announcement := regexp.MustCompile(`at: (\S+)$`)
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if match := announcement.FindStringSubmatch(lines.Text()); match != nil {
			return match[1], nil
		}
	}
	return "", fmt.Errorf("%s: incus webui has printed no link", m.name)
}

// timeList loads the list of containers anew, and records when it shows them.
func (s *system) timeList(browser *webdriver.Browser, origin string) error {
	if err := browser.Open(origin + "/ui/containers"); err != nil {
		return err
	}
	rows, err := timeOfText(browser, ".pager", "of 1,000")
	if err != nil {
		return err
	}
	usage, err := timeOfText(browser, "tbody", "iB")
	if err != nil {
		return err
	}
	s.results.durations(rowPageRows, rows)
	s.results.durations(rowPageUsage, usage)
	return nil
}

// timeOfText returns the time from the start of the navigation to the first frame in which an element has a text.
func timeOfText(browser *webdriver.Browser, selector, text string) (time.Duration, error) {
	const script = `new Promise(function check(resolve) {
		if (document.querySelector(%q)?.textContent.includes(%q)) resolve(performance.now() + "ms");
		else requestAnimationFrame(() => check(resolve));
	})`
	elapsed, err := browser.Eval(fmt.Sprintf(script, selector, text))
	if err != nil {
		return 0, fmt.Errorf("wait for %q in %s: %w", text, selector, err)
	}
	return time.ParseDuration(elapsed)
}

package servers

import (
	"testing"

	"incusd/internal/config/application"
)

// ServiceImage returns the two files of a BusyBox image whose entry script runs setup, and then serves the directory /www on a
// port. Its page is the output of the script page. The entry script's $0 is name, and the image's CMD is "default".
func ServiceImage(t *testing.T, name, port, setup, page string, volumes ...string) (metadata, rootfs string) {
	t.Helper()
	entry := setup + "\ntrap 'exit 0' TERM; httpd -f -h /www -p " + port + " & wait"
	return ApplicationImage(t, application.Config{
		Args: []string{"sh", "-ec", entry, name, "default"}, CommandIndex: new(4), Env: []string{"OPT=image"}, Volumes: volumes,
	}, `for program in grep httpd mkdir rm stat wget; do ln -sf busybox rootfs/bin/$program; done
mkdir -p rootfs/www/cgi-bin rootfs/etc/conf.d; echo image >rootfs/etc/conf.d/default.conf
cat >rootfs/www/cgi-bin/index.cgi <<'END'
#!/bin/sh -e
printf 'Content-Type: text/plain\r\n\r\n'
`+page+"\nEND\nchmod +x rootfs/www/cgi-bin/index.cgi")
}

// A StandIn has the arguments of ServiceImage for a public image that the manual names.
type StandIn struct{ Name, Port, Page, Volume string }

// The stand-ins of the tutorial. For each request, WordPress finds MariaDB by its name, presents the password, and reads the site's
// title from that container's volume. A request with a query sets the title.
var (
	MariaDB = StandIn{Name: "docker:mariadb:lts", Port: "3306", Volume: "/var/lib/mysql", Page: `
		test "${QUERY_STRING%%,*}" = "$MARIADB_USER:$MARIADB_PASSWORD"
		title=${QUERY_STRING#*,}
		test -z "$title" || httpd -d "$title" >/var/lib/mysql/title
		cat /var/lib/mysql/title`}
	WordPress = StandIn{Name: "docker:wordpress", Port: "80", Volume: "/var/www/html", Page: `
		url="http://$WORDPRESS_DB_HOST:3306/?$WORDPRESS_DB_USER:$WORDPRESS_DB_PASSWORD,$QUERY_STRING"
		title=$(busybox timeout 5 wget -qO- "$url") || true
		echo "<title>${title:-Database Error}</title>"`}
)

const (
	// SetTitle is the request that stands in for the installation of WordPress in a browser.
	SetTitle = "curl -s http://192.0.2.50/?Open+for+business"
	// Title is the page of the tutorial's site while the application reaches its database.
	Title = "<title>Open for business</title>"
)

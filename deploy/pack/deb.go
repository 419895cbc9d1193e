package main

import (
	"bytes"
	"crypto/md5"
	"fmt"
	"strings"
)

const control = `Package: muster
Version: %s
Architecture: %s
Maintainer: %s
Installed-Size: %d
Section: admin
Priority: optional
Description: control plane for a fleet of machines, on NATS
 The functions, what runs on hives and sleds, and the command line.
 No service is enabled or restarted: see /usr/share/doc/muster/docs/install.md.
`

// reload has systemd read the units. Nothing is restarted, since replicas must be one after the other.
const reload = `#!/bin/sh
if [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
`

// addUser creates the user that muster-hive-run.service runs as.
const addUser = `if [ -z "${DPKG_ROOT:-}" ] && command -v systemd-sysusers >/dev/null; then
	systemd-sysusers muster.conf || true
fi
`

// deb is a package as deb(5) describes it.
func (r release) deb(contents files, arch, maintainer string) []byte {
	data, size := files{}, 0
	var sums []byte
	for _, name := range contents.names() {
		content := contents[name]
		if strings.HasPrefix(name, units) {
			content = bytes.ReplaceAll(content, []byte("/usr/local/"+program), []byte("/usr/"+program))
		} else if name == zsh {
			name = "share/zsh/vendor-completions/_muster"
		}
		data["./usr/"+name], size = content, size+(len(content)+1023)/1024
		sums = fmt.Appendf(sums, "%x  usr/%s\n", md5.Sum(content), name)
	}
	about := files{
		"control": fmt.Appendf(nil, control, r.debian(), arch, maintainer, size), "md5sums": sums,
		"postinst": []byte(reload + addUser), "postrm": []byte(reload),
	}
	ar := []byte("!<arch>\n")
	member := func(name string, content []byte) {
		ar = fmt.Appendf(ar, "%-16s%-12d0     0     100644  %-10d`\n%s%s", name, r.time.Unix(), len(content), content, "\n"[:len(content)%2])
	}
	member("debian-binary", []byte("2.0\n"))
	member("control.tar.gz", zipped(r.tar(about.under("./").withFolders())))
	member("data.tar.gz", zipped(r.tar(data.withFolders())))
	return ar
}

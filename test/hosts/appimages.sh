# Makes the layers of the lab's images, as NAME.tar in the working directory. $1 has the programs of conda-forge,
# $2 is busybox. Git, bash and the libraries are this machine's.
conda=$1 busybox=$2
umask 022

# begin NAME [USER ID HOME] begins an image with busybox.
begin() {
	root=$PWD/$1
	mkdir -p "$root/bin" "$root/usr/bin" "$root/etc"
	mkdir -m 1777 "$root/tmp"
	cp "$busybox" "$root/bin/busybox"
	for applet in $("$busybox" --list); do
		[ "$applet" = busybox ] || ln -s busybox "$root/bin/$applet"
	done
	ln -s /bin/busybox "$root/usr/bin/env"
	echo root:x:0:0::/root:/bin/sh >"$root/etc/passwd"
	echo root:x:0: >"$root/etc/group"
	if [ $# -gt 1 ]; then
		echo "$2:x:$3:$3::$4:/bin/sh" >>"$root/etc/passwd"
		echo "$2:x:$3:" >>"$root/etc/group"
	fi
}

# program FROM TO adds a program with its libraries. Some need the dynamic linker although ldd calls them static.
program() {
	install -D "$1" "$root$2"
	for library in /lib64/ld-linux-x86-64.so.2 $(ldd "$1" | grep -o '/[^ ]*'); do
		install -D "$library" "$root$library"
	done
}

# script PATH LINE adds a shell script.
script() {
	printf '#!/bin/sh\nset -e\n%s\n' "$2" | install -D /dev/stdin "$root$1"
}

end() {
	tar -C "$root" --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -cf "$root.tar" .
	rm -r "$root"
}

begin busybox
end

begin helper # of local-path-provisioner
end

begin gitea git 1000 /var/lib/gitea/git
program "$conda/gitea" /app/gitea/gitea
program /usr/bin/git /usr/bin/git
program /bin/bash /usr/bin/bash # for the hooks of repositories
mkdir -p "$root/usr/lib/git-core" "$root/usr/share/git-core/templates"
for name in git git-upload-pack git-receive-pack git-upload-archive; do
	ln -s /usr/bin/git "$root/usr/lib/git-core/$name"
	[ $name = git ] || ln -s git "$root/usr/bin/$name"
done
script /usr/local/bin/gitea 'exec /app/gitea/gitea --config "$GITEA_APP_INI" "$@"'
# Upstream's also makes a missing app.ini, and applies the variables GITEA__SECTION__KEY. This one does neither.
script /usr/local/bin/docker-entrypoint.sh 'mkdir -p "$HOME" "$GITEA_CUSTOM" "$GITEA_TEMP"; [ $# != 0 ] || set gitea web; exec "$@"'
end

begin syncthing
program "$conda/syncthing" /bin/syncthing
script /bin/entrypoint.sh 'exec "$@"'
end

begin mosquitto mosquitto 1883 /var/empty
program "$conda/../sbin/mosquitto" /usr/sbin/mosquitto
program "$conda/mosquitto_passwd" /usr/bin/mosquitto_passwd
script /docker-entrypoint.sh 'exec "$@"'
end

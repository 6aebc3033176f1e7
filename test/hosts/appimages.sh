# The images of applications. It follows imagetools.sh.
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

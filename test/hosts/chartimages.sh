# The images for charts. It follows imagetools.sh; $3 is local-path-provisioner.
begin provisioner
install -D "$3" "$root/usr/bin/local-path-provisioner"
end

# PostgreSQL finds its libraries relative to its programs, and its other files where it was installed: in the folder of
# the cache before that got its name.
begin postgres postgres 999 /var/lib/postgresql
env=${conda%/bin}
for name in postgres initdb psql pg_isready; do
	program "$conda/$name" "$conda/$name"
	ln -s "$conda/$name" "$root/usr/bin/$name"
done
cp -a "$env/lib/plpgsql.so" "$env/lib/dict_snowball.so" "$root$env/lib/"
ln -s "${env%/env}" "$root${env%/env}.new"
mkdir "$root$env/share"
for name in postgres.bki '*.sql' '*.sample' sql_features.txt extension timezonesets tsearch_data; do
	cp -a "$env"/share/$name "$root$env/share/"
done
end

# shellcheck shell=bash
# Follows docs/guides/containers.md.
PATH=$PATH:/mnt/hearth/target/release
[ ! -d hearth ] || cd hearth/deploy || exit
example() { says '^21\.5$' docker compose exec thermometer python -c 'import Pyro5.api; print(Pyro5.api.Proxy("PYRONAME:lab.thermometer").celsius())'; }
healthy() { soon 120 says '3 of 3' nsctl -n 127.0.0.1 cluster health; }
lamp() { nsctl -n 127.0.0.1 lookup lab.lamp; }

## the image builds
build_image
echo "version: Docker $(docker version -f '{{.Server.Version}}'), compose $(docker compose version --short)"

## docker run serves, is healthy, and stops on SIGTERM
docker run -d --name one -p 127.0.0.1:9090:9090 -v names:/var/lib/hearth hearth
trap 'docker logs one; docker rm -f one' EXIT
soon 60 says ^healthy docker inspect -f '{{.State.Health.Status}}' one
python3 -c 'import Pyro5.api as p; p.locate_ns().register("lab.lamp", "PYRO:lamp@bench:4002"); p.Proxy("PYRONAME:Pyro.NameServer").ping()'
docker exec one nsctl snapshot save - > names.snap
docker stop one
says ^0 docker inspect -f '{{.State.ExitCode}}' one

## a restore through standard input
docker run --rm -i -v restored:/var/lib/hearth hearth hearthd restore - -s rocksdb:/var/lib/hearth/names < names.snap
docker run -d --name one -p 127.0.0.1:9090:9090 -v restored:/var/lib/hearth hearth
trap 'docker rm -f one' EXIT
soon 30 lamp

## compose builds
docker import /opt/py.tar python:3-slim
(umask 077; echo "HEARTH_CLUSTER_KEY=$(openssl rand -hex 32)" > .env)
docker compose build --build-arg PROGRAMS=built

## compose up --wait, and the example
trap 'docker compose logs' EXIT
docker compose up --detach --wait
example
# This compose warns that it ignores the key's mode.
docker cp "$(docker compose ps -q alpha):/run/secrets/cluster-key" - | says '^-r--r----- ' tar tv

## the page, and a snapshot through standard output
curl -fsS -o /dev/null http://localhost:9093
says lab.thermometer curl -fsS http://localhost:9093/api/v1/names
nsctl -n 127.0.0.1 register lab.lamp PYRO:lamp@bench:4002
docker compose exec -T alpha nsctl -n alpha snapshot save - > names.snap
nsctl snapshot status names.snap

## the example survives the loss of alpha
docker compose stop alpha
example
docker compose start alpha
healthy
sync

## power cut: the containers return
healthy
lamp
soon 60 example

## down, and up with compose 5.5
docker compose down
trap 'docker compose logs; docker compose down' EXIT
compose-5.5 up --detach --wait
healthy
lamp
example

<?php
// phpredis and Predis. mod.rs describes the arguments and the output.
[, $library, $mode, $port] = $argv;
$tls = isset($argv[4]) ? ['cafile' => $argv[4]] : null;
$host = ($tls ? 'tls' : 'tcp') . '://127.0.0.1';
$isCluster = $mode === 'cluster';

if ($library === 'predis') {
    // Predis 1.1 is older than PHP 8.
    error_reporting(E_ALL & ~E_DEPRECATED);
    require 'Predis/autoload.php';
    $parameters = $tls ? ['scheme' => 'tls', 'ssl' => $tls] : [];
    $options = ['parameters' => $parameters] + ($isCluster ? ['cluster' => 'redis'] : []);
    $client = new Predis\Client($isCluster ? ["$host:$port"] : "$host:$port", $options);
    if ($isCluster) {
        // Predis loads the slot map only after a MOVED, which the forwarding port never sends.
        $client->getConnection()->askSlotsMap();
    }
} elseif ($isCluster) {
    $client = new RedisCluster(null, ["$host:$port"], 90, 90, false, null, $tls);
} else {
    $client = new Redis();
    $client->connect($host, (int) $port, 90, null, 0, 90, $tls ? ['stream' => $tls] : []);
}

function count_keys($client, bool $isCluster): int
{
    if ($client instanceof RedisCluster) {
        return array_sum(array_map(fn($node) => $client->dbSize($node), $client->_masters()));
    }
    return array_sum(array_map(fn($node) => $node->dbSize(), servers($client, $isCluster)));
}

// The objects that must each be asked for their keys.
function servers($client, bool $isCluster): array
{
    return $isCluster && $client instanceof Predis\Client ? iterator_to_array($client) : [$client];
}

$keys = array_map(fn($number) => "key:$number", range(0, 99));
while (fgets(STDIN) !== false) {
    foreach ($keys as $key) {
        $client->set($key, $key) && $client->get($key) === $key or throw new Exception($key);
    }
    $isCluster || $client->mget($keys) === $keys or throw new Exception('MGET');
    $listed = array_map(fn($node) => count($node->keys('*')), servers($client, $isCluster));
    echo count_keys($client, $isCluster), ' ', array_sum($listed), "\n";
}

<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Peat node</short>
  <description>The mesh port that peat-node init configures, and mDNS, by which nodes of one network find each other.</description>
  <port protocol="udp" port="11204"/>
  <include service="mdns"/>
</service>

<beans xmlns="http://www.springframework.org/schema/beans" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
    xsi:schemaLocation="http://www.springframework.org/schema/beans http://www.springframework.org/schema/beans/spring-beans.xsd
      http://activemq.apache.org/schema/core http://activemq.apache.org/schema/core/activemq-core.xsd">
  <broker xmlns="http://activemq.apache.org/schema/core" brokerName="central" dataDirectory="{dir}/data" useJmx="false"
      schedulerSupport="false" advisorySupport="false">
    <persistenceAdapter>
      <kahaDB directory="{dir}/data/kahadb" journalDiskSyncStrategy="always"/>
    </persistenceAdapter>
    <plugins>
      <simpleAuthenticationPlugin>
        <users>
          <authenticationUser username="operator" password="secret" groups="operators"/>
          <authenticationUser username="gateway" password="secret" groups="gateways"/>
        </users>
      </simpleAuthenticationPlugin>
      <authorizationPlugin>
        <map>
          <authorizationMap>
            <authorizationEntries>
              <authorizationEntry topic=">" read="operators" write="operators" admin="operators,gateways"/>
              <authorizationEntry topic="plant.hall.>" read="operators" write="operators,gateways" admin="operators,gateways"/>
              <authorizationEntry queue=">" read="operators" write="operators" admin="operators,gateways"/>
              <authorizationEntry queue="plant.hall.>" read="operators" write="operators,gateways" admin="operators,gateways"/>
              <authorizationEntry topic="cmd.>" read="operators,gateways" write="operators" admin="operators,gateways"/>
            </authorizationEntries>
          </authorizationMap>
        </map>
      </authorizationPlugin>
    </plugins>
    <systemUsage>
      <systemUsage>
        <storeUsage><storeUsage limit="1 gb"/></storeUsage>
        <tempUsage><tempUsage limit="1 gb"/></tempUsage>
      </systemUsage>
    </systemUsage>
    <transportConnectors>
      <transportConnector name="mqtt" uri="mqtt+nio://127.0.0.1:{port}"/>
      <transportConnector name="stomp" uri="stomp+nio://127.0.0.1:{port3}"/>
    </transportConnectors>
  </broker>
</beans>

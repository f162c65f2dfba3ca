<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>bench</groupId><artifactId>jgroupskv</artifactId><version>1</version>
  <properties><raft>1.1.4.Final</raft><jgroups>5.4.11.Final</jgroups></properties>
  <dependencies>
    <dependency><groupId>org.jgroups</groupId><artifactId>jgroups-raft</artifactId><version>${raft}</version></dependency>
    <dependency><groupId>org.jgroups</groupId><artifactId>jgroups</artifactId><version>${jgroups}</version></dependency>
  </dependencies>
  <build><plugins>
    <plugin><artifactId>maven-dependency-plugin</artifactId><version>3.11.0</version></plugin>
  </plugins></build>
</project>
